// Package quickstart_test follows the README on three machines with their own network and file system namespaces.
package quickstart_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/smtp"
	"net/textproto"
	"os"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"

	"bsmtpd/test/harness"
	"bsmtpd/test/manual"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

func TestThreeNodesWithTLSTakeThreeCommandsEach(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "the service runs as another user")
	pebble := harness.Need(t, "pebble", "pebble")
	if netnsErr != nil {
		t.Skip(netnsErr)
	}
	network, err := netns.NewNetwork(3, harness.Seed())
	must(t, err)
	t.Cleanup(network.Close)
	zone := startDNS(t)
	directory, caFile, roots := startPebble(t, pebble, zone)
	var machines []*machine
	for i := 1; i <= 3; i++ {
		m := install(t, fmt.Sprintf("mx%d.example.net", i), network.Namespace(i))
		must(t, zone.Add(m.name+".", "A", m.ns.Addr.String()))
		machines = append(machines, m)
	}
	mx1, mx3 := machines[0], machines[2]

	first := strings.Replace(commandInREADME(t), "--accept-terms", "--acme-directory "+directory+" --acme-ca "+caFile, 1) +
		" --cluster mx2.example.net,mx3.example.net --radius-client " + netns.Addr(0).String() + " --ip " + mx1.ns.Addr.String()
	out := mx1.run(first)
	publish(t, zone, out)
	if refusal, err := mx3.try(lineWith(t, out, "quickstart "+mx3.name)); err == nil || !strings.Contains(refusal, "cannot reach the cluster") || !mx3.service.Alive() {
		t.Errorf("a join before the first node has started: %v; service running: %v", err, mx3.service.Alive())
	}
	mx1.restart()
	// A join that fails after the cluster has admitted the node can be repeated with the same token.
	mx3.run("echo other > /etc/bsmtpd/acme-ca.pem")
	if refusal, err := mx3.try(lineWith(t, out, "quickstart "+mx3.name)); err == nil || !strings.Contains(refusal, "move it aside") {
		t.Fatalf("a join that would overwrite a file: %v\n%s", err, refusal)
	}
	mx3.run("rm /etc/bsmtpd/acme-ca.pem")
	for _, m := range machines[1:] {
		m.run(lineWith(t, out, "quickstart "+m.name) + " --ip " + m.ns.Addr.String())
		m.restart()
	}

	password := strings.Fields(lineWith(t, out, "Mailbox "))[2]
	secret := strings.Split(lineWith(t, out, "secret = "), "'")[1]
	for _, m := range machines {
		config := &tls.Config{RootCAs: roots, ServerName: m.name}
		harness.Retry(t, "a certificate for "+m.name, func() error { return handshakes(m, config) })
		must(t, send(m, config))
		must(t, sendAccounting(m, secret))
		if wrong := m.run("find /var/lib/bsmtpd ! -user bsmtpd; find /etc/bsmtpd -type f ! '(' -user root -group bsmtpd -perm 640 ')'"); wrong != "" {
			t.Errorf("files with the wrong owner or mode on %s:\n%s", m.name, wrong)
		}
	}
	mx3.run("echo 'Subject: from cron' | sendmail postmaster@example.net")
	harness.Retry(t, "four messages in the postmaster's mailbox", func() error { return expectMessages(mx3, roots, password, 4) })
	harness.Retry(t, "a cluster of three voters", func() error {
		status, err := mx3.try("bsmtpd cluster status -o json")
		if err == nil && strings.Count(status, `"role":"voter"`) != 2 {
			err = fmt.Errorf("cluster status: %s", status)
		}
		return err
	})
	for _, m := range machines {
		if status := m.run("bsmtpd status"); strings.Count(status, "WARNING") != 1 || !strings.Contains(status, "no domains are configured") {
			t.Errorf("%s must warn only that there are no customers yet:\n%s", m.name, status)
		}
	}

	mx1.run("bsmtpd account add jansen --route 127.0.0.1:1 && bsmtpd domain add jansen.example --account jansen")
	for _, command := range []string{"bsmtpd account advice jansen", "bsmtpd spf show jansen.example"} {
		lineWith(t, mx1.run(command), mx3.ns.Addr.String())
	}

	// Repeating the commands leaves the running cluster alone, also after edits.
	for _, m := range machines {
		m.run("sed -i '1c bounce: {locale: nl}' /etc/bsmtpd/bsmtpd.yaml")
	}
	if again := mx1.run(first); strings.Contains(again, "--join") || strings.Contains(again, password) {
		t.Errorf("the second run printed:\n%s", again)
	}
	mx3.run(lineWith(t, out, "quickstart "+mx3.name))
	if !mx1.service.Alive() || !mx3.service.Alive() {
		t.Error("a configured service was stopped")
	}
}

// commandInREADME checks that the README sets up a node with three commands, and returns the second.
func commandInREADME(t *testing.T) string {
	readme, err := os.ReadFile("../../README.md")
	must(t, err)
	_, section, found := strings.Cut(string(readme), "\n## Install\n")
	if !found {
		t.Fatal("the README has no Install section")
	}
	commands := manual.Blocks(section)[0].Commands()
	if len(commands) != 3 || !strings.HasPrefix(commands[0], "sudo apt install ") || !strings.HasPrefix(commands[2], "sudo systemctl restart bsmtpd") {
		t.Fatalf("the README installs with %q", commands)
	}
	command, _, _ := strings.Cut(strings.TrimPrefix(commands[1], "sudo "), " #")
	return command
}

func startDNS(t *testing.T) *harness.DNSServer {
	zone, addr := new(harness.DNSServer), netns.Addr(0).String()+":53"
	udp, err := net.ListenPacket("udp", addr)
	must(t, err)
	t.Cleanup(zone.Serve(udp))
	tcp, err := net.Listen("tcp", addr)
	must(t, err)
	t.Cleanup(func() { tcp.Close() })
	go dns.ActivateAndServe(tcp, nil, zone)
	return zone
}

// publish parses the printed DNS records as a zone file, and serves them.
func publish(t *testing.T, zone *harness.DNSServer, output string) {
	_, text, _ := strings.Cut(output, "DNS records to publish:\n\n")
	text, _, _ = strings.Cut(text, "\n\n")
	parser := dns.NewZoneParser(strings.NewReader("$TTL 300\n"+text+"\n"), ".", "")
	count := map[string]int{}
	for rr, ok := parser.Next(); ok; rr, ok = parser.Next() {
		recordType := dns.TypeToString[rr.Header().Rrtype]
		count[recordType]++
		must(t, zone.Add(rr.Header().Name, recordType, strings.TrimPrefix(rr.String(), rr.Header().String())))
	}
	if parser.Err() != nil || count["MX"] != 3 || count["TXT"] != 5 {
		t.Fatalf("%v, %v in:\n%s", parser.Err(), count, text)
	}
}

func (m *machine) address(port string) string { return net.JoinHostPort(m.ns.Addr.String(), port) }

// handshakes verifies the certificate on every port with implicit TLS.
func handshakes(m *machine, config *tls.Config) error {
	for _, port := range []string{"443", "465", "993", "995"} {
		conn, err := tls.Dial("tcp", m.address(port), config)
		if err != nil {
			return fmt.Errorf("port %s: %w", port, err)
		}
		conn.Close()
	}
	return nil
}

// send delivers a message to the postmaster over STARTTLS.
func send(m *machine, config *tls.Config) error {
	c, err := smtp.Dial(m.address("25"))
	if err != nil {
		return err
	}
	defer c.Close()
	var data io.WriteCloser
	for _, step := range []func() error{
		func() error { return c.Hello("ca.example.org") },
		func() error { return c.StartTLS(config) },
		func() error { return c.Mail("anna@ca.example.org") },
		func() error { return c.Rcpt("postmaster@example.net") },
		func() (err error) { data, err = c.Data(); return err },
	} {
		if err := step(); err != nil {
			return fmt.Errorf("SMTP to %s: %w", m.name, err)
		}
	}
	fmt.Fprintf(data, "From: anna@ca.example.org\r\nSubject: through %s\r\n\r\nHello.\r\n", m.name)
	return data.Close()
}

// expectMessages logs in to the postmaster's mailbox by POP3 and counts its messages.
func expectMessages(m *machine, roots *x509.CertPool, password string, want int) error {
	conn, err := tls.Dial("tcp", m.address("995"), &tls.Config{RootCAs: roots, ServerName: m.name})
	if err != nil {
		return err
	}
	c := textproto.NewConn(conn)
	defer c.Close()
	reply, err := c.ReadLine()
	for _, command := range []string{"USER postmaster", "PASS " + password, "STAT"} {
		if err == nil && strings.HasPrefix(reply, "+OK") {
			c.PrintfLine("%s", command)
			reply, err = c.ReadLine()
		}
	}
	if !strings.HasPrefix(reply, fmt.Sprintf("+OK %d ", want)) {
		return fmt.Errorf("POP3 reply %q, %v", reply, err)
	}
	return nil
}

// sendAccounting sends a RADIUS Start record, which is answered only if the secret is right.
func sendAccounting(m *machine, secret string) error {
	p := radius.New(radius.CodeAccountingRequest, []byte(secret))
	rfc2866.AcctStatusType_Set(p, rfc2866.AcctStatusType_Value_Start)
	rfc2866.AcctSessionID_SetString(p, m.name)
	rfc2865.UserName_SetString(p, "postmaster")
	rfc2865.NASIdentifier_SetString(p, "nas1")
	ctx, cancel := context.WithTimeout(m.t.Context(), harness.Timeout)
	defer cancel()
	_, err := radius.Exchange(ctx, p, m.address("18130"))
	return err
}
