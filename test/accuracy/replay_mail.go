package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	netmail "net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail/mimeparse"
)

// replayEnd excludes later spam, which is left for checking the result.
var replayEnd = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)

// datedMessage is a message with the time of its arrival, which is zero if it is unknown.
type datedMessage struct {
	message
	at time.Time
}

// readReplayMail returns the spam in a directory and the wanted mail in archives, each in order of date. The wanted mail
// is from other years, so it is spread evenly over the spam.
func readReplayMail(spamDir string, archives []string) ([]message, error) {
	spam, err := readSpam(spamDir)
	if err != nil {
		return nil, err
	}
	var wanted []datedMessage
	for _, file := range archives {
		messages, err := readArchive(file)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		for _, m := range messages {
			if !m.spam {
				wanted = append(wanted, datedMessage{m, arrival(m.data)})
			}
		}
	}
	byDate := func(a, b datedMessage) int { return cmp.Or(a.at.Compare(b.at), cmp.Compare(a.name, b.name)) }
	slices.SortFunc(spam, byDate)
	slices.SortFunc(wanted, byDate)
	var merged []message
	next := 0
	for i, m := range spam {
		for ; next < (i+1)*len(wanted)/len(spam); next++ {
			merged = append(merged, wanted[next].message)
		}
		merged = append(merged, m.message)
	}
	return merged, nil
}

// readSpam returns the messages in a directory that arrived before replayEnd.
func readSpam(dir string) (spam []datedMessage, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.eml"))
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		m := newMessage(filepath.Base(file), true, data)
		if at := arrival(m.data); !at.IsZero() && at.Before(replayEnd) {
			spam = append(spam, datedMessage{m, at})
		}
	}
	if len(spam) == 0 {
		return nil, errors.New(dir + " has no .eml files from 2024 or earlier")
	}
	return spam, nil
}

// arrival returns the time in the last Received header that was added, or else the one in Date, which spammers forge.
func arrival(data []byte) time.Time {
	header := mimeparse.Open(bytes.NewReader(data), mimeparse.Primary).Header
	received := header.Get("Received")
	for _, text := range []string{received[strings.LastIndex(received, ";")+1:], header.Get("Date")} {
		if at, err := netmail.ParseDate(strings.TrimSpace(text)); err == nil {
			return at
		}
	}
	return time.Time{}
}
