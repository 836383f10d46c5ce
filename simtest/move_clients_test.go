package simtest

import (
	"context"
	"fmt"
	"net/textproto"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/simtest/simnet"
)

// This file simulates the senders and the customer during an account move.

const (
	movedLogin   = "jansen"
	movedMailbox = movedLogin + "@" + providerDomain
)

// moveLoad runs the clients of a move. Each acts after every step of the move, so that they meet all its phases, and
// otherwise every few seconds.
type moveLoad struct {
	wakeUps []chan struct{}
	stopped atomic.Bool
	running atomic.Int64
}

// start calls act repeatedly in the background, until the load is stopped and act reports no unfinished work.
func (l *moveLoad) start(w *World, act func() (unfinished bool)) {
	wakeUp := make(chan struct{}, 1)
	l.wakeUps = append(l.wakeUps, wakeUp)
	l.running.Add(1)
	w.Go(func() {
		defer l.running.Add(-1)
		for unfinished := false; unfinished || !l.stopped.Load(); {
			unfinished = act()
			select {
			case <-wakeUp:
			case <-time.After(3 * time.Second):
			case <-w.done:
				return
			}
			time.Sleep(20 * time.Millisecond) // so that forwarding is faster than the senders
		}
	})
}

func (l *moveLoad) wake() {
	for _, c := range l.wakeUps {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// orderedSender sends mail to one cluster, alternately for the customer's server and for the mailbox. It retries each
// message until it is accepted or rejected, and only then sends the next.
type orderedSender struct {
	source, to *World // source holds the ledger

	pending    *Message
	sent       []*Message
	rejections []string
}

func (s *orderedSender) send() (deferred bool) {
	if s.pending == nil {
		if len(s.sent)%2 == 0 {
			s.pending = s.source.NewRegularMessage(0, smallMessageSize, movedLogin)
		} else {
			s.pending = s.source.NewMessage(smallMessageSize, movedMailbox)
		}
		s.sent = append(s.sent, s.pending)
	}
	m := s.pending
	s.to.sendFrom(s.source.senders, m)
	switch {
	case strings.HasPrefix(m.LastReply(), "5"):
		s.rejections = append(s.rejections, fmt.Sprintf("message %d to %s at %s: %s", m.Number, m.To[0], s.to.Now(), m.LastReply()))
	case !m.IsAccepted():
		return true
	}
	s.pending = nil
	return false
}

// accepted returns the numbers of the accepted messages for the mailbox, or else for the customer's server.
func (s *orderedSender) accepted(forMailbox bool) (numbers []int) {
	for _, m := range s.sent {
		if m.IsAccepted() && (m.To[0] == movedMailbox) == forMailbox {
			numbers = append(numbers, m.Number)
		}
	}
	return numbers
}

// popClient is a POP3 client that leaves mail on the server, and downloads each message whose UIDL it has not seen.
type popClient struct {
	machine   *simnet.Machine
	password  string
	numbers   map[string]int // message numbers by UIDL
	downloads []int          // message numbers
	listing   []int          // message numbers in the most recent session
}

// fetch runs one session with any node of a cluster, and reports whether the login has succeeded.
func (c *popClient) fetch(w *World) (loggedIn bool, err error) {
	conn, err := w.cluster.dialPort(context.Background(), c.machine, 110)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	s := popSession{textproto.NewConn(conn)}
	err = s.readStatus()
	for _, line := range []string{"USER " + movedLogin, "PASS " + c.password} {
		if err == nil {
			err = s.command(line)
		}
	}
	if err != nil {
		return false, err
	}
	if err := c.download(s); err != nil {
		return true, err
	}
	return true, s.command("QUIT")
}

func (c *popClient) download(s popSession) error {
	lines, err := s.multiline("UIDL")
	c.listing = nil
	for _, line := range lines {
		position, uidl, _ := strings.Cut(line, " ")
		if _, seen := c.numbers[uidl]; !seen {
			text, err := s.multiline("RETR " + position)
			if err != nil {
				return err
			}
			c.numbers[uidl] = numberFromData([]byte(strings.Join(text, "\n")))
			c.downloads = append(c.downloads, c.numbers[uidl])
		}
		c.listing = append(c.listing, c.numbers[uidl])
	}
	return err
}

type popSession struct{ *textproto.Conn }

func (s popSession) readStatus() error {
	line, err := s.ReadLine()
	if err == nil && !strings.HasPrefix(line, "+OK") {
		err = fmt.Errorf("POP3 reply: %s", line)
	}
	return err
}

func (s popSession) command(line string) error {
	if err := s.PrintfLine("%s", line); err != nil {
		return err
	}
	return s.readStatus()
}

func (s popSession) multiline(line string) ([]string, error) {
	if err := s.command(line); err != nil {
		return nil, err
	}
	lines, err := s.ReadDotLines()
	if err != nil {
		return nil, err // the last line may be incomplete
	}
	return lines, nil
}
