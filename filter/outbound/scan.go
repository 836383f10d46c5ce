package outbound

import (
	"context"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Filter looks for viruses and spam in what customers send; filter.Filter does.
type Filter interface {
	// UnavailableScanner names the engine that is down, while mail to the world has to wait for it; empty: none.
	UnavailableScanner() string
	ScanOutbound(ctx context.Context, by policy.Visitor, from mail.Login, to []mail.Address, text policy.Text) (policy.Leaving, error)
}

// noFilter is that of a desk without one.
type noFilter struct{}

func (noFilter) UnavailableScanner() string { return "" }

func (noFilter) ScanOutbound(context.Context, policy.Visitor, mail.Login, []mail.Address, policy.Text) (policy.Leaving, error) {
	return policy.Leaving{}, nil
}

// checked puts a recipient off while nobody can look at the message: its text need not come.
func (v *visit) checked(_ context.Context, to mail.Address) error {
	if engine := v.desk.deps.Filter.UnavailableScanner(); engine != "" {
		return refuse("engine_down", 451, mail.Status{4, 7, 1}, fmt.Sprintf("mail for <%s> cannot be checked now; try again later", to), "scanner unavailable: "+engine)
	}
	return nil
}

// scanned keeps viruses and spam from the world, and says so to whoever counts them.
func (v *visit) scanned(ctx context.Context) error {
	l := &v.letter
	by := policy.Visitor{Helo: l.Helo, From: l.From}
	if l.Addr.IsValid() {
		by.Client = netip.AddrPortFrom(l.Addr, 0)
	}
	said, err := v.desk.deps.Filter.ScanOutbound(ctx, by, l.Client.Login, l.To, v.text)
	switch {
	case err != nil:
		return err
	case said.Virus != "":
		v.accuse(relay.SentVirus, said.Virus)
		return refuse("virus", 554, mail.Status{5, 7, 1}, fmt.Sprintf("the message contains a virus (%s) and was not sent; scan the computer it came from", said.Virus), said.Why)
	case said.Unscanned:
		return refuse("unscanned", 552, mail.Status{5, 3, 4}, "the message is too large or too complex for the virus scanner and was not sent; split the files up or share them another way", said.Why)
	case said.Verdict == policy.Reject:
		v.accuse(relay.SentSpam, said.Why)
		return refuse("spam", 550, mail.Status{5, 7, 1}, "the message looks like spam and was not sent; "+
			"if you did not write it, your server or password is compromised, so change the password; "+
			"otherwise reword the message or contact your provider", said.Why)
	case said.Verdict == policy.Defer:
		return refuse("engine_down", 451, mail.Status{4, 7, 1}, "the message cannot be checked now; try again later", said.Why)
	}
	return nil
}

// accuse tells what speaks against the server. A notification returns what somebody else has written:
// whoever sends viruses to names that a customer does not have must not get him blocked.
func (v *visit) accuse(what relay.AbuseKind, words string) {
	if !v.notifies() {
		v.desk.deps.Saw(relay.Evidence{Client: v.letter.Client, Kind: what, Detail: words})
	}
}

// notifies reports whether a program has written the message about another one (RFC 3462, RFC 3834).
// That it has no sender does not do: spam can have none, too.
func (v *visit) notifies() bool {
	begins := func(field, with string) bool {
		return strings.HasPrefix(strings.ToLower(strings.TrimSpace(v.header.Get(field))), with)
	}
	return v.letter.From.IsNull() && (begins("Content-Type", "multipart/report") || begins("Auto-Submitted", "auto-"))
}
