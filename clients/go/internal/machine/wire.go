package machine

import (
	"cmp"
	"iter"
	"slices"
)

// KeysTopic is the topic whose partitions are the keys of a group.
const KeysTopic = "@keys"

// reasonMax is the longest reason that a member gives about a partition, in characters.
const reasonMax = 200

// A Partition is a partition of a topic.
type Partition struct {
	Topic  string `json:"topic"`
	Number int    `json:"partition"`
}

// Compare orders partitions by topic, then by number.
func (p Partition) Compare(other Partition) int {
	return cmp.Or(cmp.Compare(p.Topic, other.Topic), cmp.Compare(p.Number, other.Number))
}

// sorted returns the partitions whose values satisfy keep, in order.
func sorted[V any](all iter.Seq2[Partition, V], keep func(V) bool) []Partition {
	var found []Partition
	for p, value := range all {
		if keep == nil || keep(value) {
			found = append(found, p)
		}
	}
	slices.SortFunc(found, Partition.Compare)
	return found
}

func shorten(reason string) string {
	runes := []rune(reason)
	return string(runes[:min(len(runes), reasonMax)])
}

// TopicPartitions lists partitions of one topic.
type TopicPartitions struct {
	Topic      string `json:"topic"`
	Partitions []int  `json:"partitions"`
}

func flatten(lists ...[]TopicPartitions) []Partition {
	var all []Partition
	for _, t := range slices.Concat(lists...) {
		for _, number := range t.Partitions {
			all = append(all, Partition{t.Topic, number})
		}
	}
	return all
}

// A Request is the body of a heartbeat.
type Request struct {
	MemberEpoch        int                `json:"member_epoch"`
	Incarnation        string             `json:"incarnation"`
	Owned              *[]TopicPartitions `json:"owned,omitempty"`
	AssignmentRevision int64              `json:"assignment_revision"`
	WaitMs             int64              `json:"wait_ms"`
	TimeoutMs          int64              `json:"timeout_ms,omitempty"`
	*Join

	// The following fields are optional, and are left out unless they are set.
	ObeysTaken  bool     `json:"obeys_taken,omitempty"`
	Differences bool     `json:"differences,omitempty"`
	HandingOver bool     `json:"handing_over,omitempty"`
	LeavingMs   *int64   `json:"leaving_ms,omitempty"`
	GiveUp      []giveUp `json:"give_up,omitempty"`
	Prepared    []report `json:"prepared,omitempty"`
	Load        any      `json:"load,omitempty"`
	Stalled     any      `json:"stalled,omitempty"`
}

// Join is what a member states when it joins.
type Join struct {
	PredecessorDead    bool     `json:"predecessor_dead"`
	RebalanceTimeoutMs int64    `json:"rebalance_timeout_ms"`
	Topics             []string `json:"subscribed_topics"`
	InstanceID         string   `json:"instance_id,omitempty"`
	Rack               string   `json:"rack,omitempty"`
	Assignor           string   `json:"assignor,omitempty"`
	Address            string   `json:"address,omitempty"`
	Keys               bool     `json:"keys,omitempty"`
	Singleton          bool     `json:"singleton,omitempty"`
	Prepares           bool     `json:"prepares,omitempty"`
	MaxPartitions      int      `json:"max_partitions,omitempty"`
	Pools              []string `json:"pools,omitempty"`
}

type giveUp struct {
	Partition
	Reason string `json:"reason"`
	token  int64
}

type report struct {
	Partition
	ID    int64   `json:"id"`
	Error *string `json:"error,omitempty"`
	// sentIn is the ticket of the last heartbeat that contained it.
	sentIn int
}

// A Response answers a heartbeat.
type Response struct {
	MemberEpoch         int   `json:"member_epoch"`
	HeartbeatIntervalMs int64 `json:"heartbeat_interval_ms"`
	LeaseMs             int64 `json:"lease_ms"`
	AssignmentRevision  int64 `json:"assignment_revision"`
	// Assignment is nil if the member already has this revision, or if the response is a difference.
	Assignment []listedTopic `json:"assignment"`
	// A difference has the grants since the request's revision, and the size of the new assignment.
	// That is the old one without PendingRevocation and Taken, and with Granted.
	Granted           []listedTopic     `json:"granted"`
	AssignmentCount   *int              `json:"assignment_count"`
	Upcoming          []listedTopic     `json:"upcoming"`
	PendingRevocation []TopicPartitions `json:"pending_revocation"`
	Taken             []TopicPartitions `json:"taken"`
	// Accepts names the newer fields of a request that the cluster knows.
	Accepts []string `json:"accepts"`
	Notices []struct {
		Code   string `json:"code"`
		Detail string `json:"detail"`
	} `json:"notices"`
}

// grantedTopics returns the whole assignment, or the new grants.
func (r *Response) grantedTopics() []listedTopic {
	if r.Assignment != nil {
		return r.Assignment
	}
	return r.Granted
}

func (r *Response) grants() iter.Seq[Grant] {
	return func(yield func(Grant) bool) {
		for _, t := range r.grantedTopics() {
			for _, x := range t.Partitions {
				if !yield(Grant{Partition{t.Topic, x.Number}, x.Token, x.Key, x.Value}) {
					return
				}
			}
		}
	}
}

// withdrawn returns the partitions that the response revokes or takes.
func (r *Response) withdrawn() []Partition { return flatten(r.PendingRevocation, r.Taken) }

// named returns the partitions that the response grants or withdraws.
func (r *Response) named() map[Partition]bool {
	named := map[Partition]bool{}
	for g := range r.grants() {
		named[g.Partition] = true
	}
	for _, p := range r.withdrawn() {
		named[p] = true
	}
	return named
}

// A listedTopic has assigned partitions with a token, or upcoming ones with an id.
type listedTopic struct {
	Topic      string `json:"topic"`
	TopicID    string `json:"topic_id"`
	Partitions []struct {
		Number  int    `json:"partition"`
		Key     string `json:"key"`
		Value   string `json:"value"`
		Token   int64  `json:"token"`
		ID      int64  `json:"id"`
		Standby bool   `json:"standby"`
		From    string `json:"from"`
	} `json:"partitions"`
}

// A Problem is a node's refusal of a heartbeat.
type Problem struct {
	Code         string `json:"code"`
	Retriable    bool   `json:"retriable"`
	RetryAfterMs int64  `json:"retry_after_ms"`
	Limit        string `json:"limit"`
}

// An Outcome is the result of a heartbeat. Both fields are nil if no node responded.
type Outcome struct {
	Response *Response `json:"response"`
	Problem  *Problem  `json:"problem"`
}
