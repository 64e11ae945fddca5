// Writes and reads a key over HTTP, with only the standard library.
//
// Start a cluster with `kvctl cluster up`, and run:
//
//   java HttpExample.java
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;

class HttpExample {
  public static void main(String[] args) throws Exception {
    HttpClient http = HttpClient.newHttpClient();
    URI uri = URI.create("http://127.0.0.1:15000/v1/kv/greeting");
    HttpRequest put = HttpRequest.newBuilder(uri).PUT(BodyPublishers.ofString("hello from Java")).build();
    http.send(put, BodyHandlers.discarding());
    HttpRequest get = HttpRequest.newBuilder(uri).build();
    System.out.println(http.send(get, BodyHandlers.ofString()).body()); // prints: hello from Java
  }
}
