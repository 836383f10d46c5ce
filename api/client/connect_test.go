package client_test

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/tempdir"
)

var errRefused = errors.New("connection refused")

// refusingNet fails every dial without using the network.
type refusingNet struct{ host.Net }

func (refusingNet) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return nil, errRefused
}

func TestInvalidServerURL(t *testing.T) {
	for _, server := range []string{"", "http://", "ftp://node.example", "https://node.example/api/v1", "https://node.example:port"} {
		t.Run(server, func(t *testing.T) {
			wantError(t, errorOf(client.URL(refusingNet{}, server, "")), mail.Invalid, "invalid server URL")
		})
	}
}

func TestTokenRequiresTLSExceptOnLoopback(t *testing.T) {
	for _, tc := range []struct {
		server, token       string
		plainToken, allowed bool
	}{
		{"http://node.example", token, false, false},
		{"node.example:8025", token, false, false},
		{"http://192.0.2.1", token, false, false},
		{"http://localhost.example", token, false, false},
		{"http://node.example", token, true, true},
		{"http://node.example", "", false, true},
		{"https://node.example/", token, false, true},
		{"localhost:8025", token, false, true},
		{"http://127.0.0.1:8025", token, false, true},
		{"http://[::1]:8025", token, false, true},
	} {
		t.Run(tc.server, func(t *testing.T) {
			_, err := client.SecureURL(refusingNet{}, tc.server, tc.token, client.Security{PlainToken: tc.plainToken})
			if tc.allowed {
				check(t, err)
			} else {
				wantError(t, err, mail.Invalid, "--plain-token")
			}
		})
	}
}

func TestBearerTokenAndAccountHeader(t *testing.T) {
	c, s := serve(t, noContent)
	scoped := c.For("alice")
	for c, account := range map[*client.Client]string{c: "", scoped: "alice"} {
		check(t, errorOf(c.Status(t.Context())))
		header := s.takeRequest(t).header
		if got := header.Get("Authorization"); got != "Bearer "+token {
			t.Errorf("Authorization = %q, want the bearer token", got)
		}
		if got := header.Get(wire.ForHeader); got != account {
			t.Errorf("%s = %q, want %q", wire.ForHeader, got, account)
		}
	}
}

func TestSocketDialsPathAndSendsNoToken(t *testing.T) {
	_, s := serve(t, noContent)
	path := tempdir.Short(t) + "/admin.sock"
	c := client.Socket(s, path)
	defer c.Close()
	check(t, errorOf(c.Status(t.Context())))
	s.wantDialed(t, "unix "+path)
	if got, ok := s.takeRequest(t).header["Authorization"]; ok {
		t.Errorf("Authorization = %q, want no header", got)
	}
}

func TestRedirectIsNotFollowed(t *testing.T) {
	c, s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == wire.Prefix+"/status" {
			http.Redirect(w, r, wire.Prefix+"/elsewhere", http.StatusTemporaryRedirect)
		}
	})
	wantError(t, errorOf(c.Status(t.Context())), mail.Other, "307")
	s.wantRequests(t, "GET /status")
}

func TestTLSVerifiesServerCertificate(t *testing.T) {
	s := newUnstartedServer(t, noContent)
	s.server.StartTLS()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.server.Certificate().Raw})
	status := func(server string, ca []byte) error {
		c, err := client.SecureURL(s, server, token, client.Security{CA: ca})
		if err != nil {
			return err
		}
		defer c.Close()
		return errorOf(c.Status(t.Context()))
	}
	for name, err := range map[string]error{"unknown CA": status(s.server.URL, nil), "wrong name": status("https://node.example", ca)} {
		if !errors.As(err, new(*tls.CertificateVerificationError)) {
			t.Errorf("%s: error = %v, want a certificate verification error", name, err)
		}
	}
	wantError(t, status(s.server.URL, []byte("not PEM")), mail.Invalid, "PEM")
	s.wantRequests(t)

	check(t, status(s.server.URL, ca))
	s.wantRequests(t, "GET /status")
}

func TestUnreachableServer(t *testing.T) {
	c, err := client.URL(refusingNet{}, "https://node.example:8025", token)
	check(t, err)
	_, err = c.Status(t.Context())
	wantError(t, err, mail.Unavailable, "node.example:8025")
	if !errors.Is(err, errRefused) {
		t.Errorf("error %v does not wrap the dial error", err)
	}
}
