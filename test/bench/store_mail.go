package main

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

// mailMix generates numbered messages with the sizes and contents of a mailbox. They average about 100 kB. A fifth of
// the bytes is text, and the rest is base64 of incompressible attachments.
type mailMix struct {
	text, attachments string // pools of CRLF-terminated lines
}

const (
	textPoolBytes       = 4 << 20
	attachmentPoolBytes = 32 << 20
	mixSenderFormat     = "m%d@src.example"
)

func newMailMix() mailMix {
	rng := rand.New(rand.NewPCG(40, 1))
	var text strings.Builder
	for text.Len() < textPoolBytes { // the links keep the text from compressing better than real mail
		fmt.Fprintf(&text, "%shttps://shop.example/t/%x%x%x\r\n\r\n", randomProse(rng, 1, "", ""), rng.Uint64(), rng.Uint64(), rng.Uint64())
	}
	return mailMix{text.String(), strings.TrimPrefix(randomMessage(rng, attachmentPoolBytes), messageHeader)}
}

// message returns the message with the given number, which is also in its sender address.
func (m mailMix) message(number int) testMessage {
	rng := rand.New(rand.NewPCG(40, uint64(number)))
	between := func(lo, hi int) int { return lo + rng.IntN(hi-lo) }
	textBytes, attachmentBytes := between(2_000, 20_000), 0
	switch percentile := rng.IntN(100); {
	case percentile == 99:
		attachmentBytes = between(1_000_000, 5_000_000)
	case percentile >= 90:
		attachmentBytes = between(100_000, 1_000_000)
	case percentile >= 70:
		textBytes = between(20_000, 100_000)
	}
	from := fmt.Sprintf(mixSenderFormat, number)
	header := fmt.Sprintf("From: <%s>\r\nTo: <%s>\r\nSubject: message %d\r\nDate: Mon, 02 Jan 2006 15:04:05 +0000\r\nMessage-ID: <%s>\r\n"+
		"MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=part\r\n\r\n--part\r\nContent-Type: text/plain\r\n\r\n", from, recipient, number, from)
	attachmentHeader := ""
	if attachmentBytes > 0 {
		attachmentHeader = "--part\r\nContent-Type: application/octet-stream\r\nContent-Transfer-Encoding: base64\r\n\r\n"
	}
	return testMessage{from, header + randomLines(rng, m.text, textBytes) + attachmentHeader + randomLines(rng, m.attachments, attachmentBytes) + "--part--\r\n"}
}

// randomLines returns consecutive whole lines from a random position in pool, at most length bytes in total.
func randomLines(rng *rand.Rand, pool string, length int) string {
	s := pool[rng.IntN(len(pool)-length):][:length]
	s = s[strings.IndexByte(s, '\n')+1:]
	return s[:strings.LastIndexByte(s, '\n')+1]
}

// mailSource sends a mailMix to one server, and records which messages the mailboxes must hold.
type mailSource struct {
	mix      mailMix
	addr     string
	accounts int

	mu          sync.Mutex     // guards the fields below
	next        int            // next unused message number
	stored      map[int]string // login by message number
	storedBytes int64
	largeBytes  int64 // part of storedBytes that belongs to largeAccount
	queuedBytes int64 // mail for delivery to the default customer
}

// largeAccount is the login whose mailbox is restored.
const largeAccount = "large"

// mailLoad describes the mail that mailSource.start sends.
type mailLoad struct {
	storeEvery int     // every nth message goes to a mailbox, and the others are delivered; 0 means none
	largeShare float64 // fraction of the mailbox bytes for largeAccount
	untilBytes int64   // stop when the mailboxes hold this much; 0 means no limit
	rate       float64 // messages per second; 0 means as fast as possible
}

const mixConnections = 16

// start sends mail in the background. wait waits until load.untilBytes is reached, and returns the number of accepted
// messages. Without that limit, it ends the load.
func (s *mailSource) start(ctx context.Context, load mailLoad) (wait func() (int64, error)) {
	stop := make(chan struct{})
	end, first, start := sync.OnceFunc(func() { close(stop) }), s.next, time.Now()
	sender := &bulkSender{addrs: []string{s.addr}, connections: mixConnections, compose: func(number int) (testMessage, string) {
		if load.rate > 0 {
			time.Sleep(time.Until(start.Add(time.Duration(float64(number-first) / load.rate * float64(time.Second)))))
		}
		m := s.mix.message(number)
		to, storedBytes := s.assign(load, number, int64(len(m.data)))
		if load.untilBytes > 0 && storedBytes >= load.untilBytes {
			end()
		}
		return m, to
	}}
	done := make(chan error, 1)
	go func() { done <- sender.send(ctx, first, math.MaxInt, stop) }()
	return sync.OnceValues(func() (int64, error) {
		if load.untilBytes == 0 {
			end()
		}
		err := <-done
		return sender.accepted.Load(), err
	})
}

// assign chooses a message's recipient and records the message. The load fails if it is not accepted.
func (s *mailSource) assign(load mailLoad, number int, size int64) (to string, storedBytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next = max(s.next, number+1)
	if load.storeEvery == 0 || number%load.storeEvery != 0 {
		s.queuedBytes += size
		return recipient, s.storedBytes
	}
	login := accountLogin(number / load.storeEvery % s.accounts)
	if float64(s.largeBytes) < load.largeShare*float64(s.storedBytes) { // spreads the account over the whole store
		login = largeAccount
		s.largeBytes += size
	}
	s.stored[number] = login
	s.storedBytes += size
	return login + "@" + providerDomain, s.storedBytes
}

// totals returns the bytes sent so far to mailboxes and for delivery.
func (s *mailSource) totals() (stored, queued int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.storedBytes, s.queuedBytes
}

// compareEvery selects the messages whose contents check compares.
const compareEvery = 23

// check returns an error unless the node has each mailbox message exactly once, in the right account. It compares
// the contents of all messages of largeAccount, and of a sample of the others. No load may be running.
func (s *mailSource) check(ctx context.Context, node *bsmtpd) error {
	ids := map[int]string{}
	for row, err := range node.api.Messages(ctx, wire.Filter{State: "mailbox"}, client.Page{}) {
		if err != nil {
			return err
		}
		var number int
		if _, err := fmt.Sscanf(row.Sender, mixSenderFormat, &number); err != nil || s.stored[number] != string(row.Account) || ids[number] != "" {
			return fmt.Errorf("%s has an unexpected or duplicate message from %s in the mailbox of %s", node.node, row.Sender, row.Account)
		}
		ids[number] = row.QueueID
	}
	if len(ids) != len(s.stored) {
		return fmt.Errorf("%s has %d of %d mailbox messages", node.node, len(ids), len(s.stored))
	}
	var body bytes.Buffer
	for number, id := range ids {
		if number%compareEvery != 0 && s.stored[number] != largeAccount {
			continue
		}
		body.Reset()
		if err := node.api.Body(ctx, &body, id, false); err != nil {
			return err
		}
		if !strings.HasSuffix(body.String(), s.mix.message(number).data) {
			return fmt.Errorf("message %s on %s differs from what was sent", id, node.node)
		}
	}
	return nil
}
