package baton

import (
	"encoding/binary"
	"hash/crc32"
)

// A Hash chooses the partition of a key as Kafka producers do.
type Hash int

const (
	// Murmur2 is the hash of the Java client, franz-go and kafkajs.
	Murmur2 Hash = iota
	// CRC32 is the hash of librdkafka.
	CRC32
)

// Partition is where a [Router] sends the key, in a topic with this many partitions.
func (h Hash) Partition(key string, partitions int) int {
	sum := murmur2([]byte(key)) & 0x7fffffff
	if h == CRC32 {
		sum = crc32.ChecksumIEEE([]byte(key))
	}
	return int(sum % uint32(partitions))
}

func murmur2(data []byte) uint32 {
	const m = 0x5bd1e995
	hash := 0x9747b28c ^ uint32(len(data))
	for ; len(data) >= 4; data = data[4:] {
		word := binary.LittleEndian.Uint32(data) * m
		hash = hash*m ^ (word^word>>24)*m
	}
	if len(data) > 0 {
		var tail [4]byte
		copy(tail[:], data)
		hash = (hash ^ binary.LittleEndian.Uint32(tail[:])) * m
	}
	hash = (hash ^ hash>>13) * m
	return hash ^ hash>>15
}
