// Runs members of the Go client in its argument. See ../README.md.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

type member struct {
	name, protocol, group, topic string
	bootstrap                    []string
	options                      map[string]string
	commands                     chan string
	// Ends when the member is told to stop.
	running context.Context
	stop    context.CancelFunc
}

// Each function runs a member until it is told to stop.
var consumers = map[string]func(*member) error{
	"franz-go": (*member).runFranz,
	"sarama":   (*member).runSarama,
	"kafka-go": (*member).runKafkaGo,
}
var producers = map[string]func(*member) error{
	"franz-go": (*member).runFranzTransactions,
	"sarama":   (*member).runSaramaTransactions,
}

// now reads CLOCK_MONOTONIC, which package time does not expose.
func now() int64 {
	const clockMonotonic = 1
	var at syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, clockMonotonic, uintptr(unsafe.Pointer(&at)), 0)
	return at.Nano()
}

func check(action string, err error) {
	if err != nil {
		log.Fatal(action, ": ", err)
	}
}

// tlsConfig is nil without the CA in KAFKA_CA.
func tlsConfig() *tls.Config {
	file := os.Getenv("KAFKA_CA")
	if file == "" {
		return nil
	}
	ca, err := os.ReadFile(file)
	check("CA", err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{RootCAs: roots}
}

func (m *member) has(option string) bool {
	return m.options[option] != ""
}

func (m *member) duration(option string) time.Duration {
	duration, err := time.ParseDuration("0" + m.options[option] + "ms")
	check(option, err)
	return duration
}

func (m *member) commitsManually() bool {
	return m.options["commits"] == "manual"
}

func (m *member) startsAtEnd() bool {
	return m.options["reset"] == "latest"
}

func (m *member) say(event string, detail any) {
	text := strings.Trim(fmt.Sprint(detail), "[]")
	fmt.Println(now(), m.name, event, strings.ReplaceAll(text, "\n", " "))
}

func (m *member) process(partition int32, offset int64, value []byte) {
	m.say("record", fmt.Sprintf("%d %d %s", partition, offset, value))
}

func (m *member) assign(partitions []int32) {
	if len(partitions) > 0 {
		m.say("assigned", partitions)
		time.Sleep(m.duration("assign_ms"))
	}
}

func (m *member) revoke(partitions []int32) {
	if len(partitions) > 0 {
		m.say("revoking", partitions)
		time.Sleep(m.duration("revoke_ms"))
		m.say("revoked", partitions)
	}
}

// finish reports the end of a command.
func (m *member) finish(err error) {
	if err != nil {
		m.say("failed", err)
	} else {
		m.say("done", "")
	}
}

// serve executes commands until the member is told to stop.
func (m *member) serve(execute func(command string) error) {
	for {
		select {
		case <-m.running.Done():
			return
		case command := <-m.commands:
			m.finish(execute(command))
		}
	}
}

// start takes the arguments of the command `start`.
func start(client string, words []string) *member {
	m := &member{
		name: words[0], protocol: words[1], bootstrap: strings.Split(words[2], ","),
		group: words[3], topic: words[4],
		options: map[string]string{}, commands: make(chan string, 1),
	}
	for _, pair := range words[5:] {
		name, value, _ := strings.Cut(pair, "=")
		m.options[name] = value
	}
	m.running, m.stop = context.WithCancel(context.Background())
	run := consumers[client]
	if m.protocol == "transactions" {
		run = producers[client]
	}
	go func() {
		m.say("subscribes", "")
		if err := run(m); err != nil {
			m.say("failed", err)
		}
		m.say("closed", "")
	}()
	return m
}

func main() {
	members := map[string]*member{}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		switch command, name := words[0], words[1]; command {
		case "start":
			members[name] = start(os.Args[1], words[1:])
		case "stop":
			members[name].stop()
		default:
			members[name].commands <- command
		}
	}
}
