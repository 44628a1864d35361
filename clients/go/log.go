package baton

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"baton/internal/hook"
)

const (
	// linesMax is the number of lines that wait for a blocked logger. Further ones are dropped.
	linesMax = 10_000
	// rangesMax is the number of keys and ranges of partitions that a line names.
	rangesMax = 20
)

// A logger writes in the background, so that a blocked log does not hold up the lease. Users' text
// goes into attributes, which slog quotes.
type logger struct {
	to *slog.Logger

	mu      sync.Mutex
	lines   []line
	dropped int
	// idle is nil, or is closed when the goroutine that writes has ended.
	idle chan struct{}
}

// Neighbouring lines that differ only in their partitions are written as one.
type line struct {
	level      slog.Level
	message    string
	attributes []any
	places     []hook.Place
}

func (l *logger) write(level slog.Level, message string, attributes ...any) {
	l.about(nil, level, message, attributes...)
}

func (l *logger) about(places []hook.Place, level slog.Level, message string, attributes ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.lines) - 1; n >= 0 && places != nil && l.lines[n].places != nil &&
		l.lines[n].message == message && fmt.Sprint(l.lines[n].attributes...) == fmt.Sprint(attributes...) {
		l.lines[n].places = append(l.lines[n].places, places...)
		return
	}
	if len(l.lines) == linesMax {
		l.dropped++
		return
	}
	l.lines = append(l.lines, line{level, message, attributes, places})
	if l.idle == nil {
		l.idle = make(chan struct{})
		go l.drain()
	}
}

func (l *logger) drain() {
	for {
		l.mu.Lock()
		lines, dropped := l.lines, l.dropped
		l.lines, l.dropped = nil, 0
		if len(lines) == 0 {
			close(l.idle)
			l.idle = nil
			l.mu.Unlock()
			return
		}
		l.mu.Unlock()
		for _, x := range lines {
			if x.places != nil {
				x.attributes = append([]any{"partitions", list(x.places)}, x.attributes...)
			}
			l.to.Log(context.Background(), x.level, "baton: "+x.message, x.attributes...)
		}
		if dropped > 0 {
			l.to.Warn("baton: the log was blocked", "dropped_lines", dropped)
		}
	}
}

// flush waits a short time for the lines so far.
func (l *logger) flush() {
	l.mu.Lock()
	idle := l.idle
	l.mu.Unlock()
	if idle != nil {
		select {
		case <-idle:
		case <-time.After(time.Second):
		}
	}
}

// list returns, for example, "acme, orders:0-3, orders:7".
func list(places []hook.Place) string {
	slices.SortFunc(places, func(a, b hook.Place) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	var names []string
	for i := 0; i < len(places); i++ {
		if len(names) == rangesMax {
			return fmt.Sprintf("%s, ... (%d in all)", strings.Join(names, ", "), len(places))
		}
		first := places[i]
		for first.Key == "" && i+1 < len(places) && places[i+1].Topic == first.Topic &&
			places[i+1].Partition <= places[i].Partition+1 {
			i++
		}
		name := nameOf(first)
		if places[i] != first {
			name += fmt.Sprintf("-%d", places[i].Partition)
		}
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}
