package baton

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"baton/internal/transport"
)

// Connection says how to reach Baton. The zero value uses the environment.
type Connection struct {
	// Servers are nodes or a load balancer, as host:port or as URLs, which can have a path.
	// Default: BATON_SERVERS, or 127.0.0.1:7600.
	Servers []string
	// CA is the PEM file of the CA that signed the servers' certificates. Default: BATON_CA.
	CA string
	// Token is the API token. It takes precedence over TokenFile. Default: BATON_TOKEN.
	Token string
	// TokenFile contains the API token, and is read before each request. Default: BATON_TOKEN_FILE.
	TokenFile string
	// Cluster is the id of the only cluster to use, as `baton cluster` shows it.
	// Default: BATON_CLUSTER.
	Cluster string
	// Logger receives grants, releases, losses and failures. Default: [slog.Default].
	Logger *slog.Logger
}

var clusterID = regexp.MustCompile(`^([0-9a-f]{32})?$`)

func variable(name string) string { return strings.TrimSpace(os.Getenv(name)) }

// client reads the files and addresses, so that a wrong one is an error at the start.
func (c Connection) client(group string) (*transport.Client, *logger, error) {
	if err := checkName("the group", group); err != nil {
		return nil, nil, err
	}
	log := &logger{to: cmp.Or(c.Logger, slog.Default()).With("group", group)}
	s := transport.Settings{
		Cluster: strings.ToLower(cmp.Or(c.Cluster, variable("BATON_CLUSTER"))),
		Warn:    func(err error) { log.write(slog.LevelWarn, "connection problem", "error", err) },
	}
	if !clusterID.MatchString(s.Cluster) {
		return nil, nil, ErrInvalidSetting.with("Cluster must be the 32 hexadecimal digits that `baton cluster` shows")
	}
	for _, read := range []func(*transport.Settings) error{c.readCA, c.readServers, c.readToken} {
		if err := read(&s); err != nil {
			return nil, nil, err
		}
	}
	return transport.New(s), log, nil
}

func (c Connection) readCA(s *transport.Settings) (err error) {
	file := cmp.Or(c.CA, variable("BATON_CA"))
	if file == "" {
		return nil
	}
	if s.CAFile, err = filepath.Abs(file); err == nil {
		s.CA, err = transport.ReadCA(file)
	}
	if err != nil {
		return ErrInvalidSetting.with("the CA file %s cannot be used: %w", file, err)
	}
	return nil
}

func (c Connection) readServers(s *transport.Settings) error {
	given := cmp.Or(strings.Join(c.Servers, ","), variable("BATON_SERVERS"), "127.0.0.1:7600")
	for address := range strings.SplitSeq(given, ",") {
		if address = strings.TrimSpace(address); address == "" {
			continue
		}
		server, err := transport.ParseServer(address, s.CA != nil)
		if err != nil {
			return ErrInvalidSetting.with("%w", err)
		}
		s.Servers = append(s.Servers, server)
	}
	if len(s.Servers) == 0 {
		return ErrInvalidSetting.with("no server is configured: set Servers or BATON_SERVERS")
	}
	return nil
}

func (c Connection) readToken(s *transport.Settings) (err error) {
	token, file := c.Token, cmp.Or(c.TokenFile, variable("BATON_TOKEN_FILE"))
	if token == "" && c.TokenFile == "" {
		token = variable("BATON_TOKEN")
	}
	if token != "" || file == "" {
		s.Token, err = transport.CleanToken(token)
	} else if s.TokenFile, err = filepath.Abs(file); err == nil {
		s.Token, err = transport.ReadToken(file)
	}
	if err != nil {
		return ErrInvalidSetting.with("the API token cannot be used: %w", err)
	}
	return nil
}
