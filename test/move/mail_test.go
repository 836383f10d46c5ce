package move

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/smtp"
	"net/textproto"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/harness"
)

const (
	queueAddress   = "info@jansen.example"
	mailboxAddress = "jansen@provider.example"
)

func message(number int) []byte {
	return fmt.Appendf(nil, "Subject: message %d\r\n\r\n%s", number, strings.Repeat(strconv.Itoa(number)+" is this message's number\r\n", 40))
}

func send(s *harness.Server, to string, number int) error {
	return smtp.SendMail(s.SMTP(), nil, "anna@sender.example", []string{to}, message(number))
}

// replyCode returns the SMTP reply code of an error, or 0 if there was no reply.
func replyCode(err error) int {
	if reply := (*textproto.Error)(nil); errors.As(err, &reply) {
		return reply.Code
	}
	return 0
}

// mailSink is a mail server that records what it receives.
type mailSink struct {
	addr string

	mu       sync.Mutex
	messages []string
}

func newMailSink(t *testing.T, addr string) *mailSink {
	s := &mailSink{addr: addr}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	sink := harness.SMTPSink{OnMessage: func(m harness.ReceivedMessage) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.messages = append(s.messages, string(m.Body))
	}}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func() { defer conn.Close(); sink.Serve(conn) }()
		}
	}()
	return s
}

func (s *mailSink) received() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.messages)
}

// traffic sends numbered messages and login events to a server. Like a real sender, it repeats a message until it is
// accepted.
type traffic struct {
	stop      func()
	accepted  atomic.Int64 // messages 0 to accepted-1
	uncertain map[int]int  // by number, the attempts without a reply, each of which may have stored a copy
}

func startTraffic(t *testing.T, s *harness.Server) *traffic {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	tr := &traffic{uncertain: map[int]int{}, stop: func() { cancel(); wg.Wait() }}
	t.Cleanup(tr.stop)
	wg.Go(func() {
		for host.Sleep(ctx, 10*time.Millisecond) == nil {
			number := int(tr.accepted.Load())
			switch err := send(s, queueAddress, number); {
			case err == nil:
				tr.accepted.Add(1)
			case replyCode(err) >= 500:
				t.Errorf("message %d was rejected: %v", number, err)
				return
			case replyCode(err) == 0 || s.Settings["node.cluster.listen"] != nil: // a commit can outlast a leader
				tr.uncertain[number]++
			}
		}
	})
	wg.Go(func() {
		for i := 0; host.Sleep(ctx, 50*time.Millisecond) == nil; i++ {
			s.API.SendLogin(ctx, wire.LoginEvent{Login: login, Session: strconv.Itoa(i)}) // may fail while the account is closed
		}
	})
	return tr
}

// waitForMore waits until a few more messages have been accepted.
func (tr *traffic) waitForMore(t *testing.T) {
	t.Helper()
	want := tr.accepted.Load() + 3
	harness.Until(t, "more mail is accepted", func() bool { return tr.accepted.Load() >= want || t.Failed() })
}

var subjectPattern = regexp.MustCompile(`Subject: message (\d+)`)

// expectDelivered stops the traffic and brings the customer's server online. Every accepted message must arrive from
// the given cluster, intact and in order, and nothing may bounce.
func (fx *fixture) expectDelivered(tr *traffic, from *harness.Server) {
	t := fx.t
	t.Helper()
	tr.waitForMore(t)
	tr.stop()
	customer := newMailSink(t, fx.route)
	last := string(message(int(tr.accepted.Load()) - 1))
	harness.Until(t, "the last message is delivered", func() bool {
		fx.source.RetryQueues()
		fx.destination.RetryQueues()
		return slices.ContainsFunc(customer.received(), func(m string) bool { return strings.HasSuffix(m, last) })
	})
	from.WaitEmpty(login)
	next := 0
	for _, m := range customer.received() {
		match := subjectPattern.FindStringSubmatch(m)
		if match == nil {
			t.Fatalf("the customer received an unexpected message:\n%s", m)
		}
		switch number, _ := strconv.Atoi(match[1]); {
		case !strings.HasSuffix(m, string(message(number))):
			t.Errorf("message %d has changed:\n%s", number, m)
		case number == next:
			next++
		case number == next-1 && tr.uncertain[number] > 0:
			tr.uncertain[number]--
		default:
			t.Fatalf("message %d arrived in place of message %d", number, next)
		}
	}
	if bounces := fx.outbound.received(); len(bounces) > 0 {
		t.Errorf("%d messages were sent to other domains; the first is:\n%s", len(bounces), bounces[0])
	}
}

// clientState is what mail clients remember about a mailbox, so that they download each message once.
type clientState struct {
	uidls []string
	imap  []string // the inbox's UIDVALIDITY, and each message's UID, flags and size
}

// fillMailbox stores messages in the mailbox, deletes the first and flags another.
func (fx *fixture) fillMailbox() clientState {
	for number := range 4 {
		if err := send(fx.source, mailboxAddress, 1000+number); err != nil {
			fx.t.Fatal(err)
		}
	}
	runIMAP(fx.t, fx.source, "SELECT INBOX", `STORE 1 +FLAGS (\Deleted)`, `STORE 3 +FLAGS (\Seen)`, "EXPUNGE")
	return readClientState(fx.t, fx.source)
}

var imapStatePattern = regexp.MustCompile(`\[UIDVALIDITY \d+\]|FETCH \(.*\)`)

func readClientState(t *testing.T, s *harness.Server) (state clientState) {
	t.Helper()
	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), login, password, harness.Timeout)
	defer c.Close()
	state.uidls = c.UIDs()
	if c.Command("QUIT"); c.Err != nil {
		t.Fatal(c.Err)
	}
	state.imap = imapStatePattern.FindAllString(runIMAP(t, s, "EXAMINE INBOX", "FETCH 1:* (UID FLAGS RFC822.SIZE)"), -1)
	if len(state.uidls) < 3 || len(state.imap) != 4 {
		t.Fatalf("the mailbox at %s is incomplete: %+v", s.Name(), state)
	}
	return state
}

func expectClientState(t *testing.T, s *harness.Server, want clientState) {
	t.Helper()
	if got := readClientState(t, s); !slices.Equal(got.uidls, want.uidls) || !slices.Equal(got.imap, want.imap) {
		t.Errorf("clients of %s see %+v, want %+v", s.Name(), got, want)
	}
}

// runIMAP logs in, runs commands that must succeed, and returns the responses.
func runIMAP(t *testing.T, s *harness.Server, commands ...string) string {
	t.Helper()
	conn, err := net.Dial("tcp", s.Addr("mailbox.imap.listen"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	var responses strings.Builder
	reader := bufio.NewReader(conn)
	for _, command := range append([]string{fmt.Sprintf("LOGIN %s %q", login, password)}, commands...) {
		fmt.Fprintf(conn, "a %s\r\n", command)
		for line := ""; !strings.HasPrefix(line, "a OK"); responses.WriteString(line) {
			if line, err = reader.ReadString('\n'); err != nil || strings.HasPrefix(line, "a NO") || strings.HasPrefix(line, "a BAD") {
				t.Fatalf("%s: %q, %v", command, line, err)
			}
		}
	}
	return responses.String()
}
