package main

import (
	"bufio"
	"encoding/binary"
	"io"
	"iter"
	"log"
	"net"
)

// The frame types and flags of HTTP/2.
const (
	frameData, frameHeaders, frameReset, frameSettings = 0, 1, 3, 4
	framePing, frameGoAway, frameWindowUpdate          = 6, 7, 8
	flagAck, flagEndStream, flagEndHeaders             = 1, 1, 4
)

const (
	// A gRPC message starts with a compression flag and its length.
	prefixSize      = 5
	lengthDelimited = 2
)

// A grpcClient has enough of HTTP/2 for one call at a time, with a request of less than 16 KiB.
type grpcClient struct {
	conn             net.Conn
	reader           *bufio.Reader
	stream           int
	unsent, received []byte
}

func newGRPCClient(server string) *grpcClient {
	conn := must(net.Dial("tcp", server))
	c := &grpcClient{conn: conn, reader: bufio.NewReader(conn), stream: -1}
	c.unsent = []byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	// The windows of the streams and of the connection last for a whole run.
	window := binary.BigEndian.AppendUint32(nil, 1<<30)
	c.queueFrame(frameSettings, 0, 0, append([]byte{0, 4}, window...))
	c.queueFrame(frameWindowUpdate, 0, 0, window)
	return c
}

func (c *grpcClient) queueFrame(kind, flags byte, stream int, data []byte) {
	c.unsent = append(binary.BigEndian.AppendUint32(c.unsent, uint32(len(data))<<8|uint32(kind)), flags)
	c.unsent = append(binary.BigEndian.AppendUint32(c.unsent, uint32(stream)), data...)
}

// open starts a call. With flagEndStream, this request is its only one.
func (c *grpcClient) open(method string, request []byte, flags byte) {
	// HPACK: the method POST, the scheme http, and literals that name entries of the static table.
	path := "/etcdserverpb." + method
	headers := append([]byte{0x83, 0x86, 0x04, byte(len(path))}, path...)
	headers = append(headers, "\x01\x09localhost\x0f\x10\x10application/grpc"...)
	c.stream += 2
	c.queueFrame(frameHeaders, flagEndHeaders, c.stream, headers)
	c.queueFrame(frameData, flags, c.stream, append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request))), request...))
	must(c.conn.Write(c.unsent))
	c.unsent = c.unsent[:0]
}

// receive returns the next response of the newest call.
func (c *grpcClient) receive() []byte {
	for {
		if len(c.received) >= prefixSize {
			if end := prefixSize + int(binary.BigEndian.Uint32(c.received[1:])); len(c.received) >= end {
				message := c.received[prefixSize:end]
				c.received = c.received[end:]
				return message
			}
		}
		c.readFrame()
	}
}

func (c *grpcClient) readFrame() {
	var head [9]byte
	must(io.ReadFull(c.reader, head[:]))
	data := make([]byte, binary.BigEndian.Uint32(head[:])>>8)
	must(io.ReadFull(c.reader, data))
	kind, flags, isCurrent := head[3], head[4], int(binary.BigEndian.Uint32(head[5:])) == c.stream
	switch {
	case kind == frameSettings && flags&flagAck == 0:
		c.queueFrame(kind, flagAck, 0, nil)
	case kind == framePing && flags&flagAck == 0:
		c.queueFrame(kind, flagAck, 0, data)
	case isCurrent && kind == frameData:
		c.received = append(c.received, data...)
	case kind == frameGoAway, isCurrent && (kind == frameReset || flags&flagEndStream != 0):
		log.Fatal("etcd ended a call without a response; try again when the machine is less busy")
	}
}

// appendField encodes a length-delimited field of Protocol Buffers.
func appendField[T string | []byte](message []byte, number uint64, value T) []byte {
	message = binary.AppendUvarint(message, number<<3|lengthDelimited)
	return append(binary.AppendUvarint(message, uint64(len(value))), value...)
}

// fields yields the fields of a message by number. The value of a varint is nil.
func fields(message []byte) iter.Seq2[uint64, []byte] {
	readVarint := func() uint64 {
		number, size := binary.Uvarint(message)
		message = message[size:]
		return number
	}
	return func(yield func(uint64, []byte) bool) {
		for len(message) > 0 {
			var value []byte
			tag, size := readVarint(), readVarint()
			if tag&7 == lengthDelimited {
				value, message = message[:size], message[size:]
			}
			if !yield(tag>>3, value) {
				return
			}
		}
	}
}
