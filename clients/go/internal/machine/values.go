package machine

// values has the keys' values in the newest assignment. A response omits those that the member
// already has.
type values map[valueID]string

// A valueID is a partition with a token or with the id of a preparation.
type valueID struct {
	Partition
	number int64
}

// complete fills in the values that a newer assignment omits, and returns all of its values.
func (known values) complete(r *Response) values {
	all := values{}
	for _, topics := range [][]listedTopic{r.Assignment, r.Upcoming} {
		for _, t := range topics {
			for i := range t.Partitions {
				x := &t.Partitions[i]
				id := valueID{Partition{t.Topic, x.Number}, max(x.Token, x.ID)}
				if x.Value == "" {
					x.Value = known[id]
				}
				if x.Value != "" {
					all[id] = x.Value
				}
			}
		}
	}
	return all
}
