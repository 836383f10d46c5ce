package scanner

import (
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Config are the engines that are asked about mail.
type Config struct {
	Rspamd  RspamdConfig   `key:"rspamd" doc:"Rspamd, which gives a message a score. Its own greylisting is off for these messages: this server has done that before."`
	Clamd   ClamdConfig    `key:"clamd" doc:"clamd, the virus scanner of ClamAV."`
	Milters []MilterConfig `key:"milters" reload:"yes" doc:"Filters that speak the milter protocol, in the order in which they are asked. They see each message when it is whole."`
}

// RspamdConfig are the settings of Rspamd.
type RspamdConfig struct {
	Address      string        `key:"address" default:"" reload:"yes" doc:"HOST:PORT of Rspamd's normal worker, such as 127.0.0.1:11333, or the path of its socket. Empty: it is not asked."`
	Timeout      time.Duration `key:"timeout" default:"30s" reload:"yes" doc:"How long it may take for a message. It ends its own checks after 8 seconds (task_timeout)."`
	MaxMessage   mail.Size     `key:"max_message" default:"20MB" reload:"yes" doc:"Largest message that it is given. It takes 50 MiB at most, and up to half a minute for so much text."`
	WhenDown     string        `key:"when_down" default:"pass" reload:"yes" doc:"What becomes of mail while it has no answer. pass: the message goes on, with the mark that it was not looked at. defer: the sender gets 451 4.7.1 and sends again."`
	WhenTooLarge string        `key:"when_too_large" default:"pass" reload:"yes" doc:"Action for a message that is too large to scan, or whose scan failed three times while others succeeded. pass: the message goes on, marked as unscanned. quarantine: inbound mail is quarantined, and outbound mail goes on. strict: inbound mail is quarantined, and outbound mail is rejected with 552 5.3.4."`
	Connections  int           `key:"connections" default:"20" reload:"yes" doc:"Messages that it is given at a time."`
	Waiting      int           `key:"waiting" default:"200" reload:"yes" doc:"Messages that may wait until it has time; for more it counts as down."`
}

// ClamdConfig are the settings of clamd.
type ClamdConfig struct {
	Address      string        `key:"address" default:"" reload:"yes" doc:"HOST:PORT of clamd, or the path of its socket, such as /run/clamav/clamd.ctl. Empty: it is not asked."`
	Timeout      time.Duration `key:"timeout" default:"60s" reload:"yes" doc:"How long it may take for a message. While it loads new signatures it may be silent for a while."`
	MaxMessage   mail.Size     `key:"max_message" default:"25MiB" reload:"yes" doc:"Largest message that it is given. The default is what clamd looks at as Debian sets it up. For more, raise StreamMaxLength, MaxFileSize and MaxScanSize in clamd.conf as well and set AlertExceedsMax yes: without it clamd answers OK to what it has not looked at."`
	WhenDown     string        `key:"when_down" default:"defer" reload:"yes" doc:"What becomes of mail while it has no answer, such as at its start. defer: the sender gets 451 4.7.1 and sends again. pass: the message goes on, with the mark that it was not looked at."`
	WhenTooLarge string        `key:"when_too_large" default:"quarantine" reload:"yes" doc:"Action for a message that is too large to scan, or whose scan failed three times while others succeeded. pass: the message goes on, marked as unscanned. quarantine: inbound mail is quarantined, and outbound mail goes on. strict: inbound mail is quarantined, and outbound mail is rejected with 552 5.3.4."`
	Connections  int           `key:"connections" default:"10" reload:"yes" doc:"Messages that it is given at a time; no more than MaxThreads in clamd.conf."`
	Waiting      int           `key:"waiting" default:"200" reload:"yes" doc:"Messages that may wait until it has time; for more it counts as down."`
}

// MilterConfig are the settings of one milter.
type MilterConfig struct {
	Name         string        `key:"name" default:"" reload:"yes" doc:"What logs, metrics and the history call it: small letters, digits and -."`
	Address      string        `key:"address" default:"" reload:"yes" doc:"HOST:PORT on which it listens, or the path of its socket."`
	Timeout      time.Duration `key:"timeout" default:"30s" reload:"yes" doc:"How long it may take for a message, all steps together."`
	MaxMessage   mail.Size     `key:"max_message" default:"50MB" reload:"yes" doc:"Largest message that it is given."`
	WhenDown     string        `key:"when_down" default:"defer" reload:"yes" doc:"What becomes of mail while it has no answer. defer: the sender gets 451 4.7.1 and sends again. pass: the message goes on, with the mark that it was not looked at."`
	WhenTooLarge string        `key:"when_too_large" default:"quarantine" reload:"yes" doc:"Action for a message that is too large to scan, or whose scan failed three times while others succeeded. pass: the message goes on, marked as unscanned. quarantine: inbound mail is quarantined, and outbound mail goes on. strict: inbound mail is quarantined, and outbound mail is rejected with 552 5.3.4."`
	Connections  int           `key:"connections" default:"20" reload:"yes" doc:"Messages that it is given at a time, each on a connection of its own."`
	Waiting      int           `key:"waiting" default:"200" reload:"yes" doc:"Messages that may wait until it has time; for more it counts as down."`
}

// Values of when_down and when_too_large.
const (
	pass       = "pass"
	deferIt    = "defer"
	quarantine = "quarantine"
	strict     = "strict"
)

// Largest values that make sense.
const (
	maxMilters     = 20
	maxTimeout     = 10 * time.Minute
	maxConnections = 1000
	maxWaiting     = 100_000
	maxEngineName  = 32
)

func (c MilterConfig) rules() rules {
	return rules{c.Address, c.Timeout, c.MaxMessage, c.WhenDown, c.WhenTooLarge, c.Connections, c.Waiting}
}

// Check says what is wrong with the engines that have an address; each text begins with its key.
func (c Config) Check() error {
	errs := []error{rules(c.Rspamd).check("rspamd."), rules(c.Clamd).check("clamd.")}
	if len(c.Milters) > maxMilters {
		errs = append(errs, fmt.Errorf("milters: %d are too many; use %d at most", len(c.Milters), maxMilters))
	}
	seen := map[string]bool{rspamdName: true, clamdName: true}
	for i, m := range c.Milters {
		at := fmt.Sprintf("milters[%d].", i)
		bad := func(key, format string, args ...any) { errs = append(errs, fmt.Errorf(at+key+": "+format, args...)) }
		switch {
		case !isEngineName(m.Name):
			bad("name", "%q is not allowed; use 1 to %d small letters, digits and -", m.Name, maxEngineName)
		case seen[m.Name]:
			bad("name", "%q is the name of another engine; choose another", m.Name)
		}
		seen[m.Name] = true
		if m.Address == "" {
			bad("address", "must not be empty; use HOST:PORT, or the path of a socket")
		}
		errs = append(errs, m.rules().check(at))
	}
	return errors.Join(errs...)
}

func isEngineName(s string) bool {
	return s != "" && len(s) <= maxEngineName && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

func (r rules) check(at string) error {
	if r.Address == "" {
		return nil
	}
	var errs []error
	bad := func(key, format string, args ...any) { errs = append(errs, fmt.Errorf(at+key+": "+format, args...)) }
	count := func(key string, n, least, most int) {
		if n < least || n > most {
			bad(key, "%d is not allowed; use %d to %d", n, least, most)
		}
	}
	word := func(key, value string, allowed ...string) {
		if !slices.Contains(allowed, value) {
			bad(key, "%q is not known; use %s", value, strings.Join(allowed, " or "))
		}
	}
	if !path.IsAbs(r.Address) {
		if name, port, err := net.SplitHostPort(r.Address); err != nil || name == "" || port == "" {
			bad("address", "%q is neither HOST:PORT, such as 127.0.0.1:3310, nor the path of a socket, such as /run/engine.sock", r.Address)
		}
	}
	if r.Timeout < 100*time.Millisecond || r.Timeout > maxTimeout {
		bad("timeout", "%s is not allowed; use 100ms to %s", r.Timeout, maxTimeout)
	}
	if r.MaxMessage < 1<<10 || r.MaxMessage > 1<<30 {
		bad("max_message", "%s is not allowed; use 1KiB to 1GiB", r.MaxMessage)
	}
	word("when_down", r.WhenDown, deferIt, pass)
	word("when_too_large", r.WhenTooLarge, pass, quarantine, strict)
	count("connections", r.Connections, 1, maxConnections)
	count("waiting", r.Waiting, 0, maxWaiting)
	return errors.Join(errs...)
}
