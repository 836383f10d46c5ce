package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// allWord must be typed where a command is meant for every message there is.
const allWord = "ALL"

// states are those that --state takes.
var states = []string{wire.StateActive, wire.StateDeferred, wire.StateHold, wire.StateMailbox, wire.StateQuarantine, wire.StateTrash, "bounced", wire.StateDeleted}

// filterFlags are the flags that choose messages.
type filterFlags struct {
	account, queue, domain string
	sender, recipient      string
	older, younger         string
	larger, smaller        string
	client                 string
	state                  string
	rule                   string
}

func (f *filterFlags) add(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.queue, "queue", "", "match this queue: account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN")
	s.StringVar(&f.state, "state", "", "match this state: "+strings.Join(states, ", "))
	s.StringVar(&f.rule, "rule", "", "match mail held or suspended by the rule with this number")
	f.addPlain(c)
}

// addPlain adds the flags that say nothing of queues.
func (f *filterFlags) addPlain(c *cobra.Command) {
	s := c.Flags()
	s.StringVar(&f.account, "account", "", "match mail addressed to this account; use --sender for its outbound mail")
	s.StringVar(&f.domain, "domain", "", "match this recipient domain")
	s.StringVar(&f.sender, "sender", "", "match this sender: an address, @DOMAIN, *PART*, or <> for the null sender")
	s.StringVar(&f.recipient, "recipient", "", "match this recipient (same syntax as --sender)")
	s.StringVar(&f.client, "client", "", "match this client IP address or network")
	s.StringVar(&f.older, "older", "", "minimum message age, such as 90s, 20m, 4h or 3d")
	s.StringVar(&f.younger, "newer", "", "maximum message age")
	s.StringVar(&f.larger, "larger", "", "minimum message size, such as 4096, 200kB or 10MiB")
	s.StringVar(&f.smaller, "smaller", "", "maximum message size")
}

// filter checks what was said; a mistake is one of usage.
func (f *filterFlags) filter() (wire.Filter, error) {
	out := wire.Filter{Queue: f.queue, Sender: f.sender, Recipient: f.recipient, State: apiState(f.state)}
	var err error
	if out.Account, err = parseLogin(f.account); err != nil {
		return out, err
	}
	if f.queue != "" && !isQueue(f.queue) {
		return out, usagef("--queue %s: use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", f.queue)
	}
	if f.domain != "" {
		d, err := mail.ParseDomain(idn.ToASCII(f.domain))
		if err != nil {
			return out, usagef("--domain: %v", err)
		}
		out.Domain = string(d)
	}
	if f.rule != "" {
		if out.Rule, err = ruleNumber(f.rule); err != nil {
			return out, err
		}
	}
	if f.client != "" {
		if out.Whom, err = checkClient(f.client); err != nil {
			return out, err
		}
	}
	if out.MinAge, err = checkAge("--older", f.older); err != nil {
		return out, err
	}
	if out.MaxAge, err = checkAge("--newer", f.younger); err != nil {
		return out, err
	}
	if out.MinSize, err = parseSize("--larger", f.larger); err != nil {
		return out, err
	}
	if out.MaxSize, err = parseSize("--smaller", f.smaller); err != nil {
		return out, err
	}
	if f.state != "" && f.state != wire.StateReturned && !slices.Contains(states, f.state) {
		return out, usagef("--state %s: use %s", f.state, strings.Join(states, ", "))
	}
	return out, nil
}

// checkClient reads an address or network, as logs and headers have them: [192.0.2.1] too.
func checkClient(s string) (string, error) {
	text := strings.TrimPrefix(strings.Trim(s, "[]"), "IPv6:")
	if _, err := mail.ParseNetworks([]string{text}); err != nil {
		return "", usagef("--client %s: expected an IP address or network, such as 192.0.2.1 or 192.0.2.0/24", s)
	}
	return text, nil
}

// isQueue reports whether a name can be that of a queue.
func isQueue(s string) bool {
	kind, name, _ := strings.Cut(s, "/")
	var err error
	switch kind {
	case "account", "mailbox", "quarantine":
		_, err = mail.ParseLogin(name)
	case "out":
		_, err = mail.ParseDomain(name)
	default:
		return false
	}
	return err == nil
}

// checkRoute finds a mistake in --route before the server does.
func checkRoute(s string) error {
	if _, err := directory.ParseRoute(s); err != nil {
		return usagef("--route: %v", err)
	}
	return nil
}

// parseLogin reads a login of the command line; empty stays empty.
func parseLogin(s string) (mail.Login, error) {
	if s == "" {
		return "", nil
	}
	l, err := mail.ParseLogin(s)
	if err != nil {
		return "", usagef("%v", err)
	}
	return l, nil
}

func parseSize(flag, s string) (int64, error) {
	if s == "" {
		return 0, nil
	}
	n, err := mail.ParseSize(s)
	if err != nil {
		return 0, usagef("%s: %v", flag, err)
	}
	return int64(n), nil
}

// parseQuota takes what parseSize does, but asks back what nobody means.
func parseQuota(s string) (int64, error) {
	n, err := mail.ParseSize(s)
	if s == "" {
		return 0, nil
	}
	if err != nil || n < 10_000 {
		n, err = mail.ParseQuota(s)
	}
	if err != nil {
		return 0, usagef("--quota: %v", err)
	}
	return int64(n), nil
}

// checkAge gives an age in the form that the API reads.
func checkAge(flag, s string) (string, error) {
	if s == "" {
		return "", nil
	}
	d, err := mail.ParseDuration(s)
	if err != nil {
		return "", usagef("%s: %v", flag, err)
	}
	return d.String(), nil
}
