package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// nextAddressDelay is the time after which the next address of a name is tried as well.
	nextAddressDelay = 250 * time.Millisecond
	// dialTimeout is needed because a dial outlives the request that has started it.
	dialTimeout = 10 * time.Second
)

// ReadCA reads the certificates in a PEM file.
func ReadCA(file string) (*x509.CertPool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, errors.New("it has no certificate in PEM format")
	}
	return pool, nil
}

// A dialer connects to one server. It uses the last addresses of its name while it looks them up
// again, so a DNS outage neither fails nor delays a connection.
type dialer struct {
	caFile string
	ca     atomic.Pointer[x509.CertPool]

	mu        sync.Mutex
	addresses []string
	lookupErr error
	// lookedUp is closed when the running lookup ends, and nil if none runs.
	lookedUp chan struct{}
	turn     int
}

// rotate starts with the next address: a node that accepts connections may still not serve.
func (d *dialer) rotate() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.turn++
}

func (d *dialer) resolve(host string) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lookedUp == nil {
		d.lookedUp = make(chan struct{})
		go d.lookUp(host)
	}
	if lookedUp := d.lookedUp; len(d.addresses) == 0 {
		d.mu.Unlock()
		<-lookedUp
		d.mu.Lock()
	}
	if len(d.addresses) == 0 {
		return nil, cmp.Or(d.lookupErr, errors.New("the host name has no address"))
	}
	first := d.turn % len(d.addresses)
	return slices.Concat(d.addresses[first:], d.addresses[:first]), nil
}

func (d *dialer) lookUp(host string) {
	addresses, err := net.LookupHost(host)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lookupErr = err; err == nil {
		d.addresses = addresses
	}
	close(d.lookedUp)
	d.lookedUp = nil
}

// dial returns the first connection to any address of the server.
func (d *dialer) dial(ctx context.Context, network, server string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(server)
	left, err := d.resolve(host)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	connected, failed := make(chan net.Conn), make(chan error, len(left))
	attempt := func(address string) {
		conn, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
		if err != nil {
			failed <- err
			return
		}
		select {
		case connected <- conn:
		case <-ctx.Done():
			failed <- errors.Join(ctx.Err(), conn.Close())
		}
	}
	for pending := len(left); pending > 0; {
		if len(left) > 0 {
			go attempt(net.JoinHostPort(left[0], port))
			left = left[1:]
		}
		select {
		case conn := <-connected:
			return conn, nil
		case failure := <-failed:
			err, pending = cmp.Or(err, failure), pending-1
		case <-time.After(nextAddressDelay):
		}
	}
	return nil, err
}

func (d *dialer) dialTLS(ctx context.Context, network, server string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	plain, err := d.dial(ctx, network, server)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(server)
	conn := tls.Client(plain, &tls.Config{ServerName: host, RootCAs: d.ca.Load(), MinVersion: tls.VersionTLS12})
	if err = conn.HandshakeContext(ctx); err == nil {
		return conn, nil
	}
	_ = plain.Close()
	// The CA may have been replaced.
	if ca, err := ReadCA(d.caFile); err == nil {
		d.ca.Store(ca)
	}
	return nil, err
}
