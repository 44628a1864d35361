package machine

// values has the keys' values. A response omits those that the member already has.
type values struct {
	// granted has those of the newest assignment, and upcoming those of the keys to prepare.
	granted, upcoming map[Partition]value
}

// A value belongs to one token, or to the id of one preparation.
type value struct {
	number int64
	text   string
}

// complete fills in the values that a newer response omits, and forgets those that have gone.
func (v *values) complete(r *Response) {
	// A difference has the values of all its grants.
	var known map[Partition]value
	if r.Assignment != nil || v.granted == nil {
		known, v.granted = v.granted, map[Partition]value{}
	}
	for _, p := range r.withdrawn() {
		delete(v.granted, p)
	}
	fillValues(r.grantedTopics(), known, v.granted)
	known, v.upcoming = v.upcoming, map[Partition]value{}
	fillValues(r.Upcoming, known, v.upcoming)
}

// fillValues takes the missing values of topics from known, and stores all of them in kept.
func fillValues(topics []listedTopic, known, kept map[Partition]value) {
	for _, t := range topics {
		for i := range t.Partitions {
			x := &t.Partitions[i]
			p, number := Partition{t.Topic, x.Number}, max(x.Token, x.ID)
			if old := known[p]; x.Value == "" && old.number == number {
				x.Value = old.text
			}
			if x.Value != "" {
				kept[p] = value{number, x.Value}
			}
		}
	}
}
