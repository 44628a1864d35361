package transport

import (
	"time"

	"baton/internal/clock"
)

// These tell a replaced cluster from a stray node behind a load balancer (safety.md 38).
const (
	confirmAfter       = 1500 * time.Millisecond
	confirmConnections = 3
)

// A sighting is the other cluster that a server keeps naming.
type sighting struct {
	cluster     string
	first, last time.Duration
	// A response of another cluster closes the connections, so each further one is on a new one.
	connections int
}

// SuspectsReplacement reports whether most servers have named the same other cluster since the last
// response of the client's own.
func (i *Identity) SuspectsReplacement() bool { return i.hasMajority(0, 0) }

// IsReplaced reports whether the suspicion has lasted long enough.
func (i *Identity) IsReplaced() bool { return i.hasMajority(confirmAfter, confirmConnections) }

// StayUntil keeps the member from moving before the deadline of a lease that has ended early.
func (i *Identity) StayUntil(deadline time.Duration) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.staysUntil = deadline
}

func (i *Identity) hasMajority(duration time.Duration, connectionsMin int) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	servers, connections := map[string]int{}, map[string]int{}
	for _, s := range i.sightings {
		if s.last-s.first < duration {
			continue
		}
		servers[s.cluster]++
		connections[s.cluster] += s.connections
		if 2*servers[s.cluster] > len(i.servers) && connections[s.cluster] >= connectionsMin {
			return true
		}
	}
	return false
}

func (i *Identity) recordSighting(server Server, cluster string) {
	now := clock.Now()
	if known := i.sightings[server]; known != nil && known.cluster == cluster {
		known.last = now
		known.connections++
	} else {
		i.sightings[server] = &sighting{cluster: cluster, first: now, last: now}
	}
}
