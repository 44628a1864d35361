package main

import "strings"

// The field numbers in this file are those of etcd's rpc.proto.

// An etcdCaller changes one key with a put or a deletion, and several with a transaction.
type etcdCaller struct {
	*grpcClient
	prefix string
}

func newEtcdCaller(s setup) caller { return etcdCaller{newGRPCClient(s.Servers[0]), s.Group + "/"} }

func (c etcdCaller) add(names []string) { c.change("KV/Put", 2, names) }

func (c etcdCaller) remove(names []string) { c.change("KV/DeleteRange", 3, names) }

// change takes the method for one key, and the field of the same operation in a transaction.
func (c etcdCaller) change(method string, operation uint64, names []string) {
	encode := func(name string) []byte { return appendField(nil, 1, c.prefix+name) }
	request := encode(names[0])
	if len(names) > 1 {
		method, request = "KV/Txn", nil
		for _, name := range names {
			request = appendField(request, 2, appendField(nil, operation, encode(name)))
		}
	}
	c.open(method, request, flagEndStream)
	c.receive()
}

// startWatcher follows the prefix. A put counts as a grant, and a deletion as a release.
func startWatcher(s setup, l *ledger) {
	client, keys := newGRPCClient(s.Servers[0]), appendField(appendField(nil, 1, s.Group+"/"), 2, s.Group+"0")
	client.open("Watch/Watch", appendField(nil, 1, keys), 0)
	client.receive()
	go func() {
		for {
			for number, event := range fields(client.receive()) {
				if number == 11 {
					noteEvent(event, s.Group+"/", l)
				}
			}
		}
	}()
}

func noteEvent(event []byte, prefix string, l *ledger) {
	note := l.noteGrant
	for number, pair := range fields(event) {
		// The type comes first, and is absent for a put.
		if number == 1 {
			note = l.noteRelease
		}
		for number, key := range fields(pair) {
			if number == 1 {
				note(strings.TrimPrefix(string(key), prefix))
			}
		}
	}
}
