package migration

import (
	"bufio"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/textproto"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"bsmtpd/test/harness"
)

// tlsLevel is what the network's servers offer. The lowest level at which a message arrives is the sender's requirement.
type tlsLevel int

const (
	plaintext   tlsLevel = iota // no STARTTLS; smtpsPort refuses the connection
	unverified                  // a certificate that no client trusts
	verified                    // a trusted certificate
	levelsOfTLS                 // the number of levels
)

func (l tlsLevel) String() string {
	return [...]string{"TLS optional", "TLS required", "certificate verified"}[l]
}

const (
	lmtpPort  = "24"
	saslPort  = "12345"
	smtpsPort = "465"
	caFile    = "/etc/ssl/certs/ca-certificates.crt"

	witness = "witness@remote.example" // see network.witnessed

	// handshakeTimeout ends a session whose client waits for a plaintext greeting on smtpsPort.
	handshakeTimeout = 30 * time.Second
)

// network is every host other than the two servers under test: DNS, and a server that accepts all mail on each port of
// each host.
type network struct {
	names map[string]string // by IP address
	certs [levelsOfTLS]tls.Certificate

	witnessed chan string // the envelope sender of a message to witness

	mu       sync.Mutex // guards the fields below
	level    tlsLevel
	received map[int][]delivery // by probe number
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// replaceFile hides a system file behind another, for this mount namespace only.
func replaceFile(t *testing.T, name string, text []byte) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(file, text, 0o644), unix.Mount(file, name, "", unix.MS_BIND, ""))
	t.Cleanup(func() { unix.Unmount(name, unix.MNT_DETACH) })
}

func startNetwork(t *testing.T) *network {
	ip := harness.Need(t, "ip", "iproute2")
	harness.MustRun(t, ip, "link", "set", "lo", "up")
	for _, prefix := range []string{"10.0.0.0/8", "192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"} {
		harness.MustRun(t, ip, "route", "replace", "local", prefix, "dev", "lo", "src", "127.0.0.1")
	}
	n := &network{names: map[string]string{}, witnessed: make(chan string, 1)}
	names := n.startDNS(t)
	for _, level := range []tlsLevel{unverified, verified} {
		cert, key, err := harness.WriteSelfSignedCert(t.TempDir(), append([]string{fmt.Sprint("level", int(level))}, names...)...)
		must(t, err)
		n.certs[level], err = tls.LoadX509KeyPair(cert, key)
		pem, readErr := os.ReadFile(cert)
		if must(t, err, readErr); level == verified {
			replaceFile(t, caFile, pem)
		}
	}
	for _, port := range []string{lmtpPort, "25", smtpsPort, "587", "2525", "2626", saslPort} {
		l, err := net.Listen("tcp4", ":"+port)
		must(t, err)
		t.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go n.serve(c)
			}
		}()
	}
	return n
}

// startDNS gives each domain an MX host of its own, and the old server as backup MX if it may host the domain. It
// returns all names.
func (n *network) startDNS(t *testing.T) []string {
	zone, hosts, domains := &harness.DNSServer{}, slices.Clone(nextHops), slices.Concat(hostedDomains, remoteDomains, senderDomains)
	for _, d := range domains {
		hosts = append(hosts, "mx."+d)
		must(t, zone.Add(d+".", "MX", "10 mx."+d+"."))
		if slices.Contains(hostedDomains, d) {
			must(t, zone.Add(d+".", "MX", "20 "+oldHostname+"."))
		}
	}
	for i, host := range hosts {
		addr := fmt.Sprint("203.0.113.", i+1)
		n.names[addr] = host
		must(t, zone.Add(host+".", "A", addr))
	}
	c, err := net.ListenPacket("udp", "127.0.0.1:53")
	must(t, err, zone.Add(oldHostname+".", "A", "127.0.0.1"))
	t.Cleanup(zone.Serve(c))
	replaceFile(t, "/etc/resolv.conf", []byte("nameserver 127.0.0.1\n"))
	return append(hosts, domains...)
}

// offer sets the TLS level of later connections.
func (n *network) offer(level tlsLevel) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.level = level
}

// collect adds the deliveries since the last call to outcomes.
func (n *network) collect(outcomes []outcome) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for number, deliveries := range n.received {
		for _, d := range deliveries {
			outcomes[number].add(d)
		}
	}
	n.received = nil
}

func (n *network) record(message []byte, sender string, recipients []string, d delivery) {
	if slices.Contains(recipients, witness) {
		n.witnessed <- sender
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.received == nil {
		n.received = map[int][]delivery{}
	}
	if number, ok := probeNumber(message); ok {
		for _, d.recipient = range recipients {
			n.received[number] = append(n.received[number], d)
		}
	}
}

// serve handles an SMTP or LMTP session. Any login succeeds if it has the right password.
func (n *network) serve(c net.Conn) {
	defer c.Close()
	addr, port, _ := net.SplitHostPort(c.LocalAddr().String())
	if port == saslPort {
		serveSASL(c)
		return
	}
	n.mu.Lock()
	d := delivery{hop: n.names[addr] + ":" + port, tls: n.level}
	n.mu.Unlock()
	config, canStartTLS := &tls.Config{Certificates: n.certs[d.tls : d.tls+1]}, d.tls > plaintext
	if port == smtpsPort {
		secure := tls.Server(c, config)
		if c.SetDeadline(time.Now().Add(handshakeTimeout)); d.tls == plaintext || secure.Handshake() != nil {
			return
		}
		c.SetDeadline(time.Time{})
		c, canStartTLS = secure, false
	}
	var sender string
	var recipients []string
	r := textproto.NewReader(bufio.NewReader(c))
	for reply := "220 " + n.names[addr] + " ESMTP\r\n"; ; {
		io.WriteString(c, reply)
		line, err := r.ReadLine()
		verb, arg, _ := strings.Cut(line, " ")
		switch reply = "250 2.0.0 ok\r\n"; {
		case err != nil:
			return
		case verb == "EHLO" && port != lmtpPort, verb == "LHLO" && port == lmtpPort:
			if reply = "250-" + n.names[addr] + "\r\n"; canStartTLS {
				reply += "250-STARTTLS\r\n"
			}
			reply += "250-AUTH PLAIN\r\n250-DSN\r\n250 8BITMIME\r\n"
		case verb == "STARTTLS" && canStartTLS:
			io.WriteString(c, "220 2.0.0 go ahead\r\n")
			c, canStartTLS, reply = tls.Server(c, config), false, ""
			r = textproto.NewReader(bufio.NewReader(c))
		case verb == "AUTH":
			plain, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(arg, "PLAIN "))
			if reply = "535 5.7.8 wrong password\r\n"; strings.HasSuffix(string(plain), "\x00"+saslUser+"\x00"+saslPassword) {
				d.login, reply = true, "235 2.7.0 ok\r\n"
			}
		case verb == "MAIL", verb == "RSET", verb == "NOOP":
			sender, _, _ = strings.Cut(strings.TrimPrefix(arg, "FROM:<"), ">")
			recipients = nil
		case verb == "RCPT":
			to, _, _ := strings.Cut(strings.TrimPrefix(arg, "TO:<"), ">")
			recipients = append(recipients, strings.ToLower(to))
		case verb == "DATA":
			io.WriteString(c, "354 go ahead\r\n")
			message, err := r.ReadDotBytes()
			if err != nil {
				return
			}
			if n.record(message, sender, recipients, d); port == lmtpPort {
				reply = strings.Repeat(reply, len(recipients))
			}
		case verb == "QUIT":
			io.WriteString(c, "221 2.0.0 bye\r\n")
			return
		default:
			io.WriteString(c, "421 4.5.0 wrong protocol\r\n")
			return
		}
	}
}
