package transport

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
)

// A Server is a node or a load balancer.
type Server struct {
	scheme, host string
	// prefix is the path under which a proxy serves Baton.
	prefix string
}

func (s Server) String() string { return s.host + s.prefix }

// ParseServer reads host:port or a URL. usesTLS applies to an address without a scheme.
func ParseServer(address string, usesTLS bool) (Server, error) {
	scheme, rest, hasScheme := strings.Cut(address, "://")
	port := map[string]string{"http": "80", "https": "443"}[scheme]
	if !hasScheme {
		scheme, rest, port = "http", address, "7600"
		if usesTLS {
			scheme = "https"
		}
	}
	if host, _, _ := strings.Cut(rest, "/"); strings.Contains(host, "@") || strings.ContainsAny(rest, "?#") {
		return Server{}, errors.New("a server address must not contain a user name, a password or a query")
	}
	parsed, err := url.Parse("//" + rest)
	if err == nil && port != "" && parsed.Port() != "" {
		port = parsed.Port()
	}
	if _, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil || parsed.Hostname() == "" {
		return Server{}, fmt.Errorf("%q is not a valid server address: use host:port", address)
	}
	host := net.JoinHostPort(parsed.Hostname(), port)
	return Server{scheme, host, strings.TrimRight(parsed.EscapedPath(), "/")}, nil
}

// CleanToken removes the white space around an API token, and checks that it fits into a header.
func CleanToken(text string) (string, error) {
	token := strings.TrimSpace(text)
	if strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", errors.New("the API token must be a single line of ASCII characters")
	}
	return token, nil
}

// ReadToken reads an API token from a file.
func ReadToken(file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	return CleanToken(string(text))
}

// GroupPath is the path of a group in the API.
func GroupPath(group string) string { return "/v1/groups/" + url.PathEscape(group) }
