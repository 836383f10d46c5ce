package directory

import (
	"fmt"
	"strings"
	"time"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// OutageVersion is the protocol version that introduced outage notices.
const OutageVersion = 25

// The range of the time that mail waits before an outage notice.
const (
	MinOutageDelay = time.Minute
	MaxOutageDelay = 30 * 24 * time.Hour
)

// OutageDelay is an account's choice of how long mail waits before an outage notice: a duration as mail.FormatDuration
// writes it, or one of the constants.
type OutageDelay string

// The choices that are not a duration.
const (
	OutageDefault OutageDelay = "" // Limits.OutageDelay applies
	OutageOff     OutageDelay = "off"
)

// canonical validates d and returns its stored form.
func (d OutageDelay) canonical() (OutageDelay, error) {
	text := strings.ToLower(strings.Join(strings.Fields(string(d)), ""))
	if text == "" || text == "default" {
		return OutageDefault, nil
	}
	yes, isBool := textfile.ParseBool(text)
	isNo := isBool && !yes
	if isNo || text == string(OutageOff) {
		return OutageOff, nil
	}
	delay, err := mail.ParseDuration(text)
	if err != nil || delay < MinOutageDelay || delay > MaxOutageDelay {
		return d, fmt.Errorf(`%.40q is not a time for the outage notice; use %s to %s, such as 30m or 4h, or "off" or "default"`,
			d, mail.FormatDuration(MinOutageDelay), mail.FormatDuration(MaxOutageDelay))
	}
	return OutageDelay(mail.FormatDuration(delay.Round(time.Second))), nil
}

// OutageDelayOf returns how long the account's mail waits before an outage notice, or 0 if the notice is off.
func (l Limits) OutageDelayOf(a *Account) time.Duration {
	switch {
	case a.IsMailbox(), a.OutageNotice == OutageOff:
		return 0
	case a.OutageNotice == OutageDefault:
		return l.OutageDelay
	}
	delay, _ := mail.ParseDuration(string(a.OutageNotice)) // CheckAccount has validated it
	return delay
}

// checkOutageNotice validates a.OutageNotice and converts it to its stored form.
func checkOutageNotice(a *Account) (err error) {
	if a.OutageNotice, err = a.OutageNotice.canonical(); err != nil {
		return err
	}
	if a.IsMailbox() && a.OutageNotice != OutageDefault {
		return fmt.Errorf("a mailbox has no server; set the outage notice on its account %s", a.Owner)
	}
	return nil
}
