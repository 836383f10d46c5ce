package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"strconv"
	"time"
)

const (
	backlogSenders = 40
	backlogUsers   = 8
)

// backlog is the mail that waits for an offline customer, in order of arrival.
type backlog []backlogMessage

type backlogMessage struct {
	testMessage
	to    string
	large bool // smaller messages are expected to overtake it
}

// backlogShape describes the number and sizes of the messages in a backlog.
type backlogShape struct {
	messages   int
	medianSize float64 // of a log-normal distribution, in bytes
	largeSize  int     // if not 0, the size of a large first message
}

// composeFunc returns message i of a backlog, with about size bytes.
type composeFunc func(rng *rand.Rand, i int, from, to string, size int) (testMessage, error)

// composeRandom is a composeFunc for messages with random bodies.
func composeRandom(rng *rand.Rand, _ int, from, _ string, size int) (testMessage, error) {
	return testMessage{from, randomMessage(rng, max(size, 2*len(messageHeader)))}, nil
}

// newBacklog returns a backlog whose envelopes and sizes are the same in every run. A header holds each message's index.
func newBacklog(shape backlogShape, compose composeFunc) (backlog, error) {
	const sigma = 0.8
	sizes, contents := rand.New(rand.NewPCG(1, 1)), rand.New(rand.NewPCG(1, 2))
	mail := make(backlog, shape.messages)
	for i := range mail {
		size := int(shape.medianSize * math.Exp(sigma*sizes.NormFloat64()))
		large := i == 0 && shape.largeSize > 0
		if large {
			size = shape.largeSize
		}
		from := fmt.Sprintf("anna@shop%d.example", i%backlogSenders)
		to := fmt.Sprintf("user%d@%s", i*7/3%backlogUsers, customerDomain)
		// No two of these envelopes are equal, so a few messages repeat the previous one to test the order. They
		// are in the first half, where keeping the order does not delay the last message.
		if i%12 == 5 && i < len(mail)/2 {
			from, to = mail[i-1].from, mail[i-1].to
		}
		m, err := compose(contents, i, from, to, size)
		if err != nil {
			return nil, err
		}
		m.data = fmt.Sprintf("X-Backlog-Index: <%d>\r\n%s", i, m.data)
		mail[i] = backlogMessage{m, to, large}
	}
	return mail, nil
}

// send sends the backlog to addr. It arrives in order if there is only one connection.
func (mail backlog) send(ctx context.Context, addr string, connections int) error {
	s := bulkSender{addrs: []string{addr}, connections: connections}
	s.compose = func(i int) (testMessage, string) { return mail[i].testMessage, mail[i].to }
	return s.send(ctx, 0, len(mail), nil)
}

// receipt records that the customer's server has accepted a message of a backlog.
type receipt struct {
	index int // in the backlog; -1 if unknown
	size  int // including anything that the servers added
	at    time.Time
}

var backlogIndexHeader = regexp.MustCompile(`X-Backlog-Index: <(\d{1,9})>`)

// newReceipt returns the receipt for data, which is a message or a Postfix queue file.
func newReceipt(data []byte, at time.Time) receipt {
	r := receipt{index: -1, size: len(data), at: at}
	if match := backlogIndexHeader.FindSubmatch(data); match != nil {
		r.index, _ = strconv.Atoi(string(match[1])) // the pattern matches only valid numbers
	}
	return r
}

// waits returns the seconds from start until each message was accepted, by index. It returns an error unless every
// message arrived once, at its full size, and after start.
func (mail backlog) waits(start time.Time, receipts []receipt) ([]float64, error) {
	waits := make([]float64, len(mail))
	for _, r := range receipts {
		switch {
		case r.index < 0 || r.index >= len(mail):
			return nil, fmt.Errorf("an unknown message of %d bytes arrived", r.size)
		case waits[r.index] != 0:
			return nil, fmt.Errorf("message %d arrived twice", r.index)
		case r.size < len(mail[r.index].data):
			return nil, fmt.Errorf("message %d has only %d of %d bytes", r.index, r.size, len(mail[r.index].data))
		case !r.at.After(start):
			return nil, fmt.Errorf("message %d arrived before the login", r.index)
		}
		waits[r.index] = r.at.Sub(start).Seconds()
	}
	if len(receipts) != len(mail) {
		return nil, fmt.Errorf("only %d of %d messages arrived", len(receipts), len(mail))
	}
	return waits, nil
}

// checkOrder returns an error if a message arrived before an earlier one with the same sender and recipient.
func (mail backlog) checkOrder(waits []float64) error {
	latest := map[[2]string]int{}
	for i, m := range mail {
		envelope := [2]string{m.from, m.to}
		if previous, ok := latest[envelope]; ok && waits[i] < waits[previous] {
			return fmt.Errorf("message %d from %s to %s arrived before message %d", i, m.from, m.to, previous)
		}
		latest[envelope] = i
	}
	return nil
}

// idealWaits returns the waits in seconds, by index, if the link never idles and carries only message data. Large
// messages go last, and the others in order of arrival. Each message then takes scanTime in one of the scanners.
func (mail backlog) idealWaits(l link, scanTime time.Duration, scanners int) []float64 {
	const setupRoundTrips = 3 // until the first data arrives: the TCP handshake, the greeting and EHLO
	received := (setupRoundTrips * 2 * l.delay).Seconds()
	scannerFreeAt := make([]float64, scanners)
	waits := make([]float64, len(mail))
	scans := 0
	for _, large := range []bool{false, true} {
		for i, m := range mail {
			if m.large != large {
				continue
			}
			received += float64(len(m.data)) / l.rate
			waits[i] = max(received, scannerFreeAt[scans%scanners]) + scanTime.Seconds()
			scannerFreeAt[scans%scanners] = waits[i]
			scans++
		}
	}
	return waits
}
