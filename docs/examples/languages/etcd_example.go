// A write under a lock, with etcd's official client. In production, list all replicas in Endpoints, so that it can fail over.
//
// Start a cluster with `kvctl cluster up --etcd`, copy this file to an empty directory, and run:
//
//	go mod init example
//	go mod tidy
//	go run etcd_example.go
package main

import (
	"context"
	"fmt"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func main() {
	ctx := context.Background()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{"127.0.0.1:2379"}})
	check(err)
	defer client.Close()

	// A session is a lease that the client keeps renewing. If the process dies, its lock is released.
	session, err := concurrency.NewSession(client)
	check(err)
	defer session.Close()
	mutex := concurrency.NewMutex(session, "locks/report")
	check(mutex.Lock(ctx))

	// Write only while the lock is still held.
	_, err = client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut("report/status", "done")).Commit()
	check(err)
	check(mutex.Unlock(ctx))

	response, err := client.Get(ctx, "report/status")
	check(err)
	fmt.Printf("%s\n", response.Kvs[0].Value) // prints: done
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
