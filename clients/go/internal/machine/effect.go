package machine

import "time"

// A Grant is the permission to use a partition under a fencing token.
type Grant struct {
	Partition
	Token int64
	// Key and Value are set if the partition is a key, and if that has a value.
	Key, Value string
}

// A Preparation asks the member to load a partition that another member may still own.
type Preparation struct {
	Partition
	ID         int64
	Key, Value string
	// Standby is true while no move waits for it.
	Standby bool
	// From is the address of the member that works on the partition.
	From string
}

// An Effect is something that the driver has to carry out.
type Effect struct {
	Kind         Kind
	Grants       []Grant
	Preparations []Preparation
	At           time.Duration
	// Reason is why grants are lost, or the code of a refusal.
	Reason string
}

// Kind says what an [Effect] asks for.
type Kind string

// The kinds of effects.
const (
	// Lease: the lease is valid until At.
	Lease Kind = "lease"
	// Granted: the partitions may be used from now on.
	Granted Kind = "grant"
	// Revoke: ask the program to stop the partitions, then call Finished.
	Revoke Kind = "revoke"
	// Stop: the program has stopped the partitions, so their use ends now.
	Stop Kind = "stop"
	// Lose: the use of the partitions has ended at At. Call Finished when the program has stopped.
	Lose Kind = "lose"
	// Cap: the use of the partitions ends at At, even if the lease is renewed.
	Cap Kind = "cap"
	// Incarnation: a new incarnation has begun, perhaps with a new member id.
	Incarnation Kind = "incarnation"
	// Joined: the member is in the group.
	Joined Kind = "joined"
	// Refused: the cluster rejects the member with an error that a retry does not solve.
	Refused Kind = "refused"
	// Prepare: load the partitions, then call Prepared. A standby is named again when a move
	// begins to wait for it.
	Prepare Kind = "prepare"
	// Use: the work of the next grant starts from these preparations.
	Use Kind = "use"
	// Discard: cancel these preparations and drop their results.
	Discard Kind = "discard"
)
