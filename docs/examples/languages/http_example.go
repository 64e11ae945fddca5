// Appends to a journal over HTTP, with only the standard library.
//
// Start a cluster with `kvctl cluster up`, and run:
//
//	go run http_example.go
package main

import (
	"io"
	"log"
	"net/http"
	"os"
	"strings"
)

func main() {
	response, err := http.Post("http://127.0.0.1:15000/v1/journals/audit", "text/plain", strings.NewReader("login"))
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	io.Copy(os.Stdout, response.Body) // prints: {"index":1}
}
