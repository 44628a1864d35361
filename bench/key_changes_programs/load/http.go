package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

// retryPause is that of the libraries.
const retryPause = 200 * time.Millisecond

// An httpClient has enough of HTTP/1.1 for Baton's API. It follows the group's leader.
type httpClient struct {
	setup           setup
	server, cluster string
	conn            net.Conn
	reader          *bufio.Reader
	buffer          []byte
}

func newHTTPClient(s setup) *httpClient {
	c := &httpClient{setup: s}
	c.connect(s.Servers[0])
	return c
}

func (c *httpClient) connect(server string) {
	c.server, c.conn = server, must(net.Dial("tcp", server))
	if c.setup.CA != "" {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(must(os.ReadFile(c.setup.CA)))
		c.conn = tls.Client(c.conn, &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"})
	}
	c.reader = bufio.NewReader(c.conn)
}

// call sends a request about the group. After a retriable failure, it pauses and returns false.
func (c *httpClient) call(method, path, ticket string, body, response any) bool {
	content := must(json.Marshal(body))
	request := fmt.Appendf(c.buffer[:0], "%s /v1/groups/%s%s HTTP/1.1\r\nhost: localhost\r\n"+
		"content-type: application/json\r\ncontent-length: %d\r\n", method, c.setup.Group, path, len(content))
	if c.cluster != "" {
		request = fmt.Appendf(request, "x-baton-cluster: %s\r\n", c.cluster)
	}
	if ticket != "" {
		request = fmt.Appendf(request, "x-baton-ticket: %s\r\n", ticket)
	}
	c.buffer = append(append(request, "\r\n"...), content...)
	must(c.conn.Write(c.buffer))
	succeeded, content := c.readResponse()
	if succeeded && response != nil {
		check(json.Unmarshal(content, response))
	}
	if !succeeded {
		var problem struct {
			Code      string
			Retriable bool
		}
		if json.Unmarshal(content, &problem) != nil || !problem.Retriable && problem.Code != "TICKET_EXPIRED" {
			log.Fatalf("%s %s failed: %s", method, path, content)
		}
		log.Printf("%s %s failed, retrying: %s", method, path, problem.Code)
		time.Sleep(retryPause)
	}
	return succeeded
}

func (c *httpClient) readResponse() (succeeded bool, content []byte) {
	succeeded = bytes.HasPrefix(must(c.reader.ReadSlice('\n')), []byte("HTTP/1.1 2"))
	leader := c.server
	for {
		name, value, isHeader := strings.Cut(strings.TrimSpace(must(c.reader.ReadString('\n'))), ": ")
		if !isHeader {
			break
		}
		switch name {
		case "content-length":
			content = make([]byte, must(strconv.Atoi(value)))
		case "x-baton-leader":
			leader = value
		case "x-baton-cluster":
			c.cluster = value
		}
	}
	must(io.ReadFull(c.reader, content))
	if leader != c.server {
		check(c.conn.Close())
		c.connect(leader)
	}
	return succeeded, content
}
