package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"bsmtpd/api/wire"
)

// sortLocal measures Roundcube's requests for a folder on the node's disk.
func sortLocal(ctx context.Context, b *bench) error {
	return b.withMailboxServer(ctx, recipient, 0, func(srv mailboxServer) error {
		if _, err := b.sendConversations(ctx, srv); err != nil {
			return err
		}
		return b.measureSorting(srv)
	})
}

// sortRemote is like sortLocal, with encryption at rest and with the bodies in an object store.
func sortRemote(ctx context.Context, b *bench) error {
	key := filepath.Join(b.dir, "key")
	addr, err := freeAddr()
	if err := errors.Join(err, os.WriteFile(key, []byte(strings.Repeat("5a", 32)+"\n"), 0o600)); err != nil {
		return err
	}
	cfg := serverConfig{hold: true, settings: map[string]any{"mailbox.imap.listen": []string{addr}, "node.provider_domains": []string{providerDomain}, "node.encryption.key_file": key}}
	return b.withObjectCluster(ctx, objectOptions{serverConfig: cfg, nodes: 1, moveAfter: time.Second}, func(c *objectCluster) error {
		srv := mailboxServer{bsmtpd: c.nodes[0], imap: addr}
		if _, err := srv.api.SetPassword(ctx, customer, "", wire.SetPassword{Password: mailboxPassword}); err != nil {
			return err
		}
		bytes, err := b.sendConversations(ctx, srv)
		if err := errors.Join(err, c.enable(ctx)); err != nil {
			return err
		}
		if err := c.waitUploaded(ctx, bytes); err != nil {
			return err
		}
		return b.measureSorting(srv)
	})
}

// sendConversations fills the customer's inbox with threads of four messages, and returns a lower bound of their size.
func (b *bench) sendConversations(ctx context.Context, srv mailboxServer) (bytes int64, err error) {
	const size = 20 << 10
	count := fullOrQuick(b, 10_000, 100)
	f := bulkSender{addrs: []string{srv.smtp}, connections: 16, compose: func(i int) (testMessage, string) {
		rng, to := rand.New(rand.NewPCG(uint64(i), 0)), customer+"@"+providerDomain
		_, body, _ := strings.Cut(randomMessage(rng, size), "\r\n\r\n")
		date := time.Date(2026, 1, 1, 0, rng.IntN(500_000), 0, 0, time.UTC).Format(time.RFC1123Z)
		return testMessage{sender, fmt.Sprintf("From: Shop %d <%s>\r\nTo: %s\r\nDate: %s\r\nSubject: Re: Your order %d\r\n"+
			"Message-ID: <%d@shop.example>\r\nReferences: <order%d@shop.example>\r\n\r\n%s", rng.IntN(500), sender, to, date, i/4, i, i/4, body)}, to
	}}
	return int64(count) * size, f.send(ctx, 0, count, nil)
}

// measureSorting times each command on a new connection, as Roundcube sends it. It omits the commands that the measured
// build does not support.
func (b *bench) measureSorting(srv mailboxServer) error {
	repeats := fullOrQuick(b, 7, 1)
	for _, step := range []struct {
		name, command string
		repeats       int
	}{
		{"login and SELECT alone", "NOOP", repeats},
		{"fetch all dates, as a client does without SORT", "UID FETCH 1:* (INTERNALDATE BODY.PEEK[HEADER.FIELDS (DATE)])", repeats},
		{"first sort by date", "UID SORT (DATE) US-ASCII ALL", 1},
		{"sort by date", "UID SORT (DATE) US-ASCII ALL", repeats},
		{"sort by subject", "UID SORT (SUBJECT) US-ASCII ALL", repeats},
		{"sort by sender", "UID SORT (DISPLAYFROM) US-ASCII ALL", repeats},
		{"sort by size", "UID SORT (SIZE) US-ASCII ALL", repeats},
		{"thread", "UID THREAD REFS US-ASCII ALL", repeats},
		{"search subject and sender", "UID SEARCH OR HEADER SUBJECT 17 HEADER FROM 17", repeats},
	} {
		m := measurement{Name: step.name, Unit: "ms"}
		for range step.repeats {
			start := time.Now()
			switch response, err := runInInbox(srv.imap, step.command); {
			case err == nil && strings.Contains(response, "\nc OK "):
				m.add("bsmtpd", time.Since(start).Seconds()*1000)
			case !strings.Contains(response, "\nc BAD Unknown command"):
				return errors.Join(err, fmt.Errorf("unexpected IMAP response %.2000q", response))
			}
		}
		if len(m.Bsmtpd) > 0 {
			b.measurements = append(b.measurements, m)
		}
	}
	return nil
}

// runInInbox runs one command with the tag "c" in a new IMAP session, and returns all responses.
func runInInbox(addr, command string) (string, error) {
	c, err := net.DialTimeout("tcp", addr, time.Minute)
	if err != nil {
		return "", err
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(5 * time.Minute))
	fmt.Fprintf(c, "a LOGIN %s %s\r\nb SELECT INBOX\r\nc %s\r\nd LOGOUT\r\n", customer, mailboxPassword, command)
	response, err := io.ReadAll(c)
	return string(response), err
}
