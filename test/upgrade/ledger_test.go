package upgrade

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/test/harness"
)

// ledger records the outcome of each message. A message carries its number in the header X-Number.
type ledger struct {
	mu         sync.Mutex // guards the fields below
	texts      []string   // the body of each message, by number
	expected   map[delivery]int
	arrived    map[delivery]int
	violations []string // errors that audit reports
	failovers  int      // number of times a sender switched to another node
	maxLatency time.Duration
}

// delivery is a message number with a recipient. A DSN has the number of the message that it returns.
type delivery struct {
	number int
	to     string
}

const (
	senderAddress   = "a@sender.example"
	customerAddress = "info@jansen.example"
	rejectedAddress = "gone@jansen.example" // the sink does not know this user
)

func newLedger() *ledger {
	return &ledger{expected: map[delivery]int{}, arrived: map[delivery]int{}}
}

func (l *ledger) recordViolation(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.violations = append(l.violations, fmt.Sprintf(format, args...))
}

// newMessage returns a numbered message with the given header fields and number of body lines.
func (l *ledger) newMessage(header string, lines int) (number int, message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	number = len(l.texts)
	l.texts = append(l.texts, strings.Repeat(fmt.Sprintf("All work and no play, %d.\r\n", number), lines))
	return number, fmt.Sprintf("%sX-Number: %d\r\n\r\n%s", header, number, l.texts[number])
}

// expect records that a message must arrive once more for each recipient.
func (l *ledger) expect(number int, recipients ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, to := range recipients {
		l.expected[delivery{number, to}]++
	}
}

// startSink starts an SMTP server that records mail in the ledger. It serves as customers' server and as smarthost.
func (l *ledger) startSink(t testing.TB) (address string) {
	return l.startSinkWith(t, func(*harness.SMTPSink) {})
}

// startSinkWith is like startSink, but calls configure for each connection.
func (l *ledger) startSinkWith(t testing.TB, configure func(*harness.SMTPSink)) (address string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	t.Cleanup(func() { ln.Close(); wg.Wait() })
	wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer c.Close()
				defer context.AfterFunc(t.Context(), func() { c.Close() })()
				sink := harness.SMTPSink{
					Extensions: []string{"PIPELINING"},
					RejectRcpt: rejectUnknown,
					OnMessage:  l.receive,
				}
				configure(&sink)
				sink.Serve(c)
			})
		}
	})
	return ln.Addr().String()
}

// numberOf returns the number of a message, or -1 if it has none.
func numberOf(m harness.ReceivedMessage) int {
	number := -1
	_, rest, _ := bytes.Cut(m.Body, []byte("\nX-Number: "))
	fmt.Fscan(bytes.NewReader(rest), &number)
	return number
}

func rejectUnknown(to string) (reply string) {
	if strings.Contains(to, rejectedAddress) {
		return "550 5.1.1 user unknown"
	}
	return ""
}

func (l *ledger) receive(m harness.ReceivedMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	number, isDSN := numberOf(m), strings.HasPrefix(m.From, "FROM:<>")
	if number < 0 || !isDSN && !bytes.HasSuffix(m.Body, []byte("\r\n\r\n"+l.texts[number])) {
		l.violations = append(l.violations, fmt.Sprintf("this message was not sent, or has changed:\n%.1000s", m.Body))
	}
	for _, arg := range m.To {
		_, to, _ := strings.Cut(arg, "<")
		to, _, _ = strings.Cut(to, ">")
		l.arrived[delivery{number, to}]++
	}
}

// waitArrived waits until every expected delivery has happened.
func (l *ledger) waitArrived(t testing.TB) {
	t.Helper()
	harness.Retry(t, "all accepted mail arrives", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		for d, count := range l.expected {
			if l.arrived[d] < count {
				return fmt.Errorf("message %d of %d has not arrived for %s", d.number, len(l.texts), d.to)
			}
		}
		return nil
	})
}

// audit waits until all accepted mail has arrived, and reports violations and duplicates.
func (l *ledger) audit(t testing.TB, tc testCluster) {
	t.Helper()
	l.waitArrived(t)
	harness.Retry(t, "no message is left that could arrive again", func() error {
		for _, s := range tc {
			for q, err := range s.API.Queues(t.Context(), false, false, client.Page{}) {
				if err != nil {
					return err
				}
				if q.Queue == "mailbox/choir" || q.Queue == "mailbox/"+groupMember { // see groupAddress
					continue
				}
				if strings.HasPrefix(q.Queue, "mailbox/full") { // see fillQuota
					continue
				}
				if q.Messages > 0 && !strings.HasSuffix(q.Queue, "/devries") && q.Queue != "out/"+heldDomain { // see addPopulatedCustomer
					return fmt.Errorf("%s has %+v", s.Name(), q)
				}
			}
		}
		return nil
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, v := range l.violations[:min(20, len(l.violations))] {
		t.Error(v)
	}
	for d, count := range l.arrived {
		if count != l.expected[d] {
			t.Errorf("message %d arrived %d times for %s, want %d", d.number, count, d.to, l.expected[d])
		}
	}
	t.Logf("%d messages, %d times to the next node, the longest took %s", len(l.texts), l.failovers, l.maxLatency.Round(time.Millisecond))
}
