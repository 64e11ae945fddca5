// A program written for etcd, with its own client and the recipes of its concurrency package. It counts in three
// ways while leaders are killed, and prints what was acknowledged and what may have been done.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	workers = 4
	timeout = 10 * time.Second
)

// Count is what a worker knows of its increments.
type Count struct {
	Done    int    `json:"done"`
	Unknown int    `json:"unknown"`
	Last    string `json:"last,omitempty"`
}

func (c *Count) add(err error) {
	if err == nil {
		c.Done++
		return
	}
	c.Unknown++
	c.Last = err.Error()
}

func main() {
	seconds, err := strconv.Atoi(os.Args[2])
	if err != nil {
		panic(err)
	}
	end := time.Now().Add(time.Duration(seconds) * time.Second)
	time.AfterFunc(time.Until(end)+2*timeout, func() { panic("still at work long after the end") })
	told := map[string]*Count{}
	var group sync.WaitGroup
	var guard sync.Mutex
	for name, work := range map[string]func(*clientv3.Client, int, time.Time, *Count){
		"go/stm": countInTransactions, "go/lock": countUnderLock, "go/leader": countWhileLeading,
	} {
		for worker := range workers {
			group.Add(1)
			go func() {
				defer group.Done()
				client := connect(strings.Split(os.Args[1], ","))
				defer client.Close()
				count := &Count{}
				work(client, worker, end, count)
				guard.Lock()
				defer guard.Unlock()
				sum := told[name]
				if sum == nil {
					sum = &Count{}
					told[name] = sum
				}
				sum.Done += count.Done
				sum.Unknown += count.Unknown
				if count.Last != "" {
					sum.Last = count.Last
				}
			}()
		}
	}
	group.Wait()
	if err := json.NewEncoder(os.Stdout).Encode(told); err != nil {
		panic(err)
	}
}

func connect(endpoints []string) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: timeout})
	if err != nil {
		panic(err)
	}
	return client
}

// Software transactional memory: reads are checked when the transaction commits.
func countInTransactions(client *clientv3.Client, _ int, end time.Time, count *Count) {
	for time.Now().Before(end) {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
			n, _ := strconv.Atoi(stm.Get("go/stm"))
			stm.Put("go/stm", strconv.Itoa(n+1))
			return nil
		}, concurrency.WithAbortContext(ctx))
		cancel()
		count.add(err)
	}
}

// A session and a mutex. The write is refused when the lock is lost.
func countUnderLock(client *clientv3.Client, _ int, end time.Time, count *Count) {
	for time.Now().Before(end) {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(5))
		if err != nil {
			continue
		}
		mutex := concurrency.NewMutex(session, "go/mutex")
		for time.Now().Before(end) {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			if err = mutex.Lock(ctx); err == nil {
				err = increment(ctx, client, "go/lock", mutex.IsOwner(), count)
				if failed := mutex.Unlock(ctx); err == nil {
					err = failed
				}
			}
			cancel()
			if err != nil {
				break
			}
		}
		session.Close()
	}
}

// Candidates for an office. Who leads counts three times and resigns.
func countWhileLeading(client *clientv3.Client, worker int, end time.Time, count *Count) {
	for time.Now().Before(end) {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(5))
		if err != nil {
			continue
		}
		election := concurrency.NewElection(session, "go/office")
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		if err = election.Campaign(ctx, fmt.Sprint(worker)); err == nil {
			leads := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
			for i := 0; i < 3 && err == nil; i++ {
				err = increment(ctx, client, "go/leader", leads, count)
			}
			_ = election.Resign(ctx)
		}
		cancel()
		session.Close()
	}
}

func increment(ctx context.Context, client *clientv3.Client, key string, holds clientv3.Cmp, count *Count) error {
	found, err := client.Get(ctx, key)
	if err != nil {
		return err
	}
	n := 0
	if len(found.Kvs) > 0 {
		n, _ = strconv.Atoi(string(found.Kvs[0].Value))
	}
	answer, err := client.Txn(ctx).If(holds).Then(clientv3.OpPut(key, strconv.Itoa(n+1))).Commit()
	if err == nil && !answer.Succeeded {
		return fmt.Errorf("%s: no longer the owner", key)
	}
	count.add(err)
	return err
}
