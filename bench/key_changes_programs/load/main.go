// The load generator of ../../key_changes.py, for one group of Baton or one prefix of etcd.
//
// Its argument is a [setup] in JSON. It reads one [command] per line, and prints a [result] for each.
// Callers and bare members use minimal clients, because they share the machine with the nodes.
package main

import (
	"encoding/json"
	"log"
	"os"
	"time"
)

// commandTimeout ends a run in which a key is never granted or released.
const commandTimeout = 5 * time.Minute

type setup struct {
	// System is "baton" or "etcd". For etcd, the first server is the leader.
	System, Group, CA string
	Servers           []string
	// Members is the number of members in this process. For etcd, 1 means a watcher.
	Members int
	// Library runs them with the Go library instead of bare HTTP. Pools, Router, Warm and Deploys
	// need it.
	Library                              bool
	Values, Pools, Router, Warm, Deploys bool
}

type command struct {
	// Do is "fill", "churn" or "step".
	Do                   string
	Keys, Callers, Batch int
	Seconds              float64
}

type result struct {
	// Changes counts the added and the removed keys, and Granted the added ones that have arrived.
	Changes int     `json:"changes"`
	Granted int     `json:"granted"`
	Seconds float64 `json:"seconds"`
	// Latencies are the times from the start of an addition to its arrival, in seconds.
	Latencies []float64 `json:"latencies,omitempty"`
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	var s setup
	check(json.Unmarshal([]byte(os.Args[1]), &s))
	w := newWorkload(s)
	for commands := json.NewDecoder(os.Stdin); commands.More(); {
		var c command
		check(commands.Decode(&c))
		watchdog := time.AfterFunc(commandTimeout, func() { log.Fatalf("%s timed out: %s", c.Do, w.ledger) })
		check(json.NewEncoder(os.Stdout).Encode(w.carryOut(c)))
		watchdog.Stop()
	}
}
