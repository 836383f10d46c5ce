package harness

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Addr returns the listening address for a configuration key such as "smtpd.listen". It is the address that the
// latest process printed, or else the configured one.
func (s *Server) Addr(key string) string {
	if p := s.Process(); p != nil {
		if addr := p.Addr(key); addr != "" {
			return addr
		}
	}
	if list, _ := s.Settings[key].([]string); len(list) > 0 {
		return list[len(list)-1]
	}
	addr, _ := s.Settings[key].(string)
	return addr
}

// SMTP returns the address of the MX listener.
func (s *Server) SMTP() string { return s.Addr("smtpd.listen") }

// RADIUS returns the address of the RADIUS accounting listener.
func (s *Server) RADIUS() string { return s.Addr("login.radius.listen") }

// CheckSMTP returns an error unless the MX listener accepts EHLO. It can serve as Ready.
func (s *Server) CheckSMTP() error {
	c, reply := DialSMTP(s.SMTP(), Timeout)
	if c == nil {
		return fmt.Errorf("no SMTP session at %s; the reply was %q", s.SMTP(), reply)
	}
	return c.Close()
}

// Readyz returns an error with the server's reason unless /readyz at api.address reports success. It can serve as Ready.
func (s *Server) Readyz() error {
	_, err := httpGet("tcp", s.Addr("api.address"), "/readyz")
	return err
}

// Metrics returns the server's metrics in the Prometheus text format.
func (s *Server) Metrics() string {
	s.T.Helper()
	text, err := httpGet("unix", filepath.Join(s.Data, "admin.sock"), "/metrics")
	if err != nil {
		s.T.Fatal(err)
	}
	return text
}

// httpGet returns the body of an HTTP response, which must have the status 200.
func httpGet(network, addr, path string) (string, error) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	httpClient := http.Client{Timeout: Timeout, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	resp, err := httpClient.Get("http://localhost" + path)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}

// Try runs a bsmtpd command on the server's data directory.
func (s *Server) Try(args ...string) Result {
	s.T.Helper()
	return s.TryInput("", args...)
}

// TryInput is Try with standard input.
func (s *Server) TryInput(stdin string, args ...string) Result {
	s.T.Helper()
	return Run(s.T, stdin, s.command(args)...)
}

// CLI runs a bsmtpd command that must succeed and returns its standard output.
func (s *Server) CLI(args ...string) string {
	s.T.Helper()
	return MustRun(s.T, s.command(args)...)
}

func (s *Server) command(args []string) []string {
	return append([]string{s.binary(), "--data", s.Data}, args...)
}

// AddAccount adds an account and its domain LOGIN.example.
func (s *Server) AddAccount(a wire.Account) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	_, err := s.API.AddAccount(ctx, a)
	if err == nil {
		_, err = s.API.AddDomain(ctx, wire.Domain{Name: mail.Domain(string(a.Login) + ".example"), Login: a.Login})
	}
	if err != nil {
		s.T.Fatal(err)
	}
}
