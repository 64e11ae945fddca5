// Registers a service under a lease with jetcd, so that the key disappears when the lease ends. It needs pom.xml beside it.
//
// Start a cluster with `kvctl cluster up --etcd`, and run:
//
//   mvn -q org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
//   java -cp 'target/dependency/*' EtcdExample.java
import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.options.PutOption;

class EtcdExample {
  public static void main(String[] args) throws Exception {
    try (Client client = Client.builder().endpoints("http://127.0.0.1:2379").build()) {
      KV kv = client.getKVClient();
      ByteSequence key = ByteSequence.from("services/web-1", UTF_8);
      ByteSequence address = ByteSequence.from("10.0.0.5:8080", UTF_8);

      long lease = client.getLeaseClient().grant(60).get().getID();
      kv.put(key, address, PutOption.builder().withLeaseId(lease).build()).get();
      System.out.println(kv.get(key).get().getKvs().get(0).getValue().toString(UTF_8)); // prints: 10.0.0.5:8080

      client.getLeaseClient().revoke(lease).get();
      System.out.println(kv.get(key).get().getCount() + " keys"); // prints: 0 keys
    }
  }
}
