// Runs members of the Go client in its argument. ../host.py describes commands and events.
package main

import (
	"bufio"
	"context"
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
	startsAtEnd                  bool
	assignTime, revokeTime       time.Duration
}

// now reads CLOCK_MONOTONIC, which package time does not expose.
func now() int64 {
	const clockMonotonic = 1
	var at syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, clockMonotonic, uintptr(unsafe.Pointer(&at)), 0)
	return at.Nano()
}

func (m member) say(event string, detail any) {
	text := strings.Trim(fmt.Sprint(detail), "[]")
	fmt.Println(now(), m.name, event, strings.ReplaceAll(text, "\n", " "))
}

func (m member) process(partition int32, offset int64) {
	m.say("record", []int64{int64(partition), offset})
}

func (m member) assign(partitions []int32) {
	if len(partitions) > 0 {
		m.say("assigned", partitions)
		time.Sleep(m.assignTime)
	}
}

func (m member) revoke(partitions []int32) {
	if len(partitions) > 0 {
		m.say("revoking", partitions)
		time.Sleep(m.revokeTime)
		m.say("revoked", partitions)
	}
}

func milliseconds(text string) time.Duration {
	duration, err := time.ParseDuration(text + "ms")
	if err != nil {
		log.Fatal(err)
	}
	return duration
}

func main() {
	run, stops := clients[os.Args[1]], map[string]func(){}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if words[0] == "stop" {
			stops[words[1]]()
			continue
		}
		m := member{
			name: words[1], protocol: words[2], bootstrap: strings.Split(words[3], ","),
			group: words[4], topic: words[5], startsAtEnd: words[6] == "latest",
			assignTime: milliseconds(words[7]), revokeTime: milliseconds(words[8]),
		}
		running, stop := context.WithCancel(context.Background())
		stops[m.name] = stop
		go func() {
			if err := run(m, running); err != nil {
				m.say("error", err)
			}
			m.say("closed", "")
		}()
	}
}
