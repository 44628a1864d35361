package baton

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"baton/internal/machine"
)

// Options describe a member. Group, and Keys or Topics, are required; the zero value of any other
// field selects its default.
type Options struct {
	Connection
	// Group names the processes that share the keys and partitions.
	Group string
	// Keys makes the member work on the named keys of the group.
	Keys bool
	// Pools are the pools whose keys this process may get. They need Keys. Default: the pool "default".
	Pools []string
	// Topics are the topics whose partitions the group works on.
	Topics []string
	// Address is where this process accepts requests, such as 10.0.3.4:8080. A [Router] returns it.
	Address string
	// MemberID is the name of this process in the group. Default: HOST-PID-RANDOM.
	MemberID string
	// InstanceID makes the member static: its partitions wait for one session timeout while it
	// restarts.
	InstanceID string
	// Rack is the rack or zone of this process, for standbys and for assignors that use it.
	Rack string
	// Assignor is the assignor that this member votes for. Default: the group's.
	Assignor string
	// MaxPartitions limits the keys and partitions of this process. Default: no limit.
	MaxPartitions int
	// MaxFailures is how many times a handler may fail in a row before another process gets its
	// partition. Default: 3.
	MaxFailures int
	// RebalanceTimeout is how long running requests and the handler have to finish when a partition
	// moves. Default: 60 s.
	RebalanceTimeout time.Duration
	// ProgressTimeout gives a partition to another process if its handler does not call
	// [Guard.Progress] for this long. Default: no limit.
	ProgressTimeout time.Duration
	// ShutdownTimeout is how long the member has to stop after its context is done.
	// Default: 25 s.
	ShutdownTimeout time.Duration
	// FinishTimeout is the part of ShutdownTimeout that a [Warm] member reserves for stopping its
	// handlers. Until then, it waits for its successors to prepare. Default: 40 % of ShutdownTimeout,
	// at most 10 s.
	FinishTimeout time.Duration
	// PrepareConcurrency limits the concurrent calls of [Warm.Prepare] for partitions that others own.
	// Default: 4.
	PrepareConcurrency int
	// MaxBackoff is the longest pause before a failed handler or [Warm.Prepare] is called again.
	// Default: 10 s.
	MaxBackoff time.Duration
}

var topicName = regexp.MustCompile(`^[\w.-]{1,249}$`)

func checkName(what, name string) error {
	if name == "" || len(name) > 249 || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return ErrInvalidSetting.with("%s must be 1 to 249 bytes of UTF-8 without control characters, not %.80q", what, name)
	}
	return nil
}

func checkTopic(name string) error {
	if !topicName.MatchString(name) {
		return ErrInvalidSetting.with(`a topic name must be 1 to 249 letters, digits, ".", "_" and "-", not %.80q`, name)
	}
	return nil
}

func (o Options) check() error {
	var problems []error
	if !o.Keys && len(o.Topics) == 0 {
		problems = append(problems, ErrInvalidSetting.with("set Keys or Topics"))
	}
	isInvalid := func(pool string) bool { return !topicName.MatchString(pool) }
	if len(o.Pools) > 0 && (!o.Keys || len(o.Pools) > 100 || slices.ContainsFunc(o.Pools, isInvalid)) {
		problems = append(problems, ErrInvalidSetting.with(`Pools needs Keys, and at most 100 names of letters, digits, ".", "_" and "-"`))
	}
	for _, topic := range o.Topics {
		problems = append(problems, checkTopic(topic))
	}
	for what, name := range map[string]string{
		"Address": o.Address, "MemberID": o.MemberID, "InstanceID": o.InstanceID,
		"Rack": o.Rack, "Assignor": o.Assignor,
	} {
		if name != "" {
			problems = append(problems, checkName(what, name))
		}
	}
	for what, count := range map[string]int{
		"MaxPartitions": o.MaxPartitions, "MaxFailures": o.MaxFailures,
		"PrepareConcurrency": o.PrepareConcurrency,
	} {
		if count < 0 {
			problems = append(problems, ErrInvalidSetting.with("%s must not be negative", what))
		}
	}
	for what, d := range map[string]time.Duration{
		"RebalanceTimeout": o.RebalanceTimeout, "ProgressTimeout": o.ProgressTimeout,
		"ShutdownTimeout": o.ShutdownTimeout, "FinishTimeout": o.FinishTimeout,
		"MaxBackoff": o.MaxBackoff,
	} {
		// A number without a unit counts nanoseconds.
		if d != 0 && (d < time.Millisecond || d.Milliseconds() > math.MaxInt32) {
			problems = append(problems, ErrInvalidSetting.with("%s must be 1 ms to 24 days, not %s", what, d))
		}
	}
	return errors.Join(problems...)
}

func (o Options) withDefaults() Options {
	o.MaxFailures = cmp.Or(o.MaxFailures, 3)
	o.MaxBackoff = cmp.Or(o.MaxBackoff, 10*time.Second)
	o.RebalanceTimeout = cmp.Or(o.RebalanceTimeout, time.Minute)
	o.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, 25*time.Second)
	o.FinishTimeout = cmp.Or(o.FinishTimeout, min(10*time.Second, o.ShutdownTimeout/5*2))
	o.PrepareConcurrency = cmp.Or(o.PrepareConcurrency, 4)
	return o
}

func (o Options) machineConfig(p program) machine.Config {
	topics := slices.Clone(o.Topics)
	if o.Keys {
		topics = append(topics, machine.KeysTopic)
	}
	return machine.Config{
		Join: machine.Join{
			RebalanceTimeoutMs: o.RebalanceTimeout.Milliseconds(),
			Topics:             topics,
			InstanceID:         o.InstanceID,
			Rack:               o.Rack,
			Assignor:           o.Assignor,
			Address:            o.Address,
			Keys:               o.Keys,
			Singleton:          p.isSingleton,
			Prepares:           p.prepare != nil,
			MaxPartitions:      min(o.MaxPartitions, math.MaxInt32),
			Pools:              slices.Clone(o.Pools),
		},
		MemberID:         cmp.Or(o.MemberID, defaultMemberID()),
		RandomID:         o.MemberID == "",
		LongPollMs:       2_000,
		RequestTimeoutMs: 1_500,
	}
}

func defaultMemberID() string {
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	host = regexp.MustCompile(`[^\w-]`).ReplaceAllString(host, "_")
	return fmt.Sprintf("%.63s-%d-%.12s", cmp.Or(host, "unknown"), os.Getpid(), random())
}
