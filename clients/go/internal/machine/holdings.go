package machine

import (
	"maps"
	"time"

	"baton/internal/compact"
)

type use int

const (
	active use = iota
	revoking
	lost
)

type holding struct {
	Grant
	use use
}

func isActive(h *holding) bool { return h.use == active }

func isInUse(h *holding) bool { return h.use != lost }

// holdings are the partitions that a member owns. Those that stop are indexed, so that finding them
// does not take a search through all others.
type holdings struct {
	all map[Partition]*holding
	// stopping has those that are not active.
	stopping compact.Map[Partition, *holding]
	// caps has the time at which the use of each taken partition ends, unless it is already lost.
	caps compact.Map[Partition, time.Duration]
}

func (hs *holdings) isEmpty() bool { return len(hs.all) == 0 }

func (hs *holdings) hasActive() bool { return len(hs.all) > hs.stopping.Len() }

func (hs *holdings) has(p Partition) bool { return hs.all[p] != nil }

// isIn reports whether the member owns this grant, and in this state.
func (hs *holdings) isIn(g Grant, u use) bool {
	h := hs.all[g.Partition]
	return h != nil && h.Token == g.Token && h.use == u
}

// search reads all partitions, and returns those that satisfy the condition, in order.
func (hs *holdings) search(condition func(*holding) bool) []Partition {
	return sorted(maps.All(hs.all), condition)
}

func (hs *holdings) add(g Grant) { hs.all[g.Partition] = &holding{Grant: g} }

// stop marks owned partitions as revoking or lost, and returns their grants.
func (hs *holdings) stop(u use, partitions []Partition) []Grant {
	grants := make([]Grant, len(partitions))
	for i, p := range partitions {
		h := hs.all[p]
		h.use, grants[i] = u, h.Grant
		hs.stopping.Set(p, h)
		if u == lost {
			hs.caps.Delete(p)
		}
	}
	return grants
}

func (hs *holdings) remove(p Partition) {
	delete(hs.all, p)
	hs.stopping.Delete(p)
	hs.caps.Delete(p)
}

// setCap returns false if the partition has a cap already, or is not in use.
func (hs *holdings) setCap(p Partition, at time.Duration) bool {
	if h := hs.all[p]; h == nil || h.use == lost || hs.caps.Has(p) {
		return false
	}
	hs.caps.Set(p, at)
	return true
}
