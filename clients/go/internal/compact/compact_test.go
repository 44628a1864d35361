package compact

import (
	"maps"
	"testing"
)

func TestAMapShrinksAndKeepsItsEntries(t *testing.T) {
	var m Map[int, int]
	for i := range 1_000 {
		m.Set(i, -i)
	}
	m.DeleteFunc(func(key, _ int) bool { return key != 7 })
	if left := maps.Collect(m.All()); !maps.Equal(left, map[int]int{7: -7}) || m.peak != 1 {
		t.Error(left, m.peak)
	}
}
