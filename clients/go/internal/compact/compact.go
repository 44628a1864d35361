// Package compact has a map that is cheap to iterate after most of its entries have gone.
package compact

import (
	"iter"
	"maps"
)

// slack is the size up to which a map is not worth rebuilding.
const slack = 64

// A Map is iterated in time proportional to its entries. A built-in map never shrinks, so iterating
// it takes time proportional to the most entries that it has ever had. The zero value is empty.
type Map[K comparable, V any] struct {
	entries map[K]V
	peak    int
}

// Len is the number of entries.
func (m *Map[K, V]) Len() int { return len(m.entries) }

// Get returns the value of a key, or the zero value.
func (m *Map[K, V]) Get(key K) V { return m.entries[key] }

// Has reports whether the key has an entry.
func (m *Map[K, V]) Has(key K) bool {
	_, found := m.entries[key]
	return found
}

// Set adds or replaces an entry.
func (m *Map[K, V]) Set(key K, value V) {
	if m.entries == nil {
		m.entries = map[K]V{}
	}
	m.entries[key] = value
	m.peak = max(m.peak, len(m.entries))
}

// Delete removes an entry, if there is one.
func (m *Map[K, V]) Delete(key K) { delete(m.entries, key) }

// DeleteFunc removes the entries that satisfy the condition.
func (m *Map[K, V]) DeleteFunc(condition func(K, V) bool) {
	m.shrink()
	maps.DeleteFunc(m.entries, condition)
}

// Clear removes all entries.
func (m *Map[K, V]) Clear() { *m = Map[K, V]{} }

// All yields the entries in no particular order. The loop may call Set and Delete.
func (m *Map[K, V]) All() iter.Seq2[K, V] {
	m.shrink()
	return maps.All(m.entries)
}

func (m *Map[K, V]) shrink() {
	if m.peak > 4*len(m.entries)+slack {
		// maps.Clone would keep the capacity.
		m.entries, m.peak = maps.Collect(maps.All(m.entries)), len(m.entries)
	}
}
