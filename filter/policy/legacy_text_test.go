package policy

import (
	"testing"

	"bsmtpd/mail"
)

var rewordedReasons = []struct {
	want            Cause
	legacy, current string
}{
	{CauseSpoofed, "it names a.example as its author, and was sent by somebody else", "spoofed sender: claims to be from a.example but was not sent by that domain"},
	{CauseForged, "it fails the check that its author's domain asks for (DMARC): SPF fails", "DMARC check failed: SPF fails"},
	{CauseOverQuota, "there is no room: 9B of 10B are used", "over quota: 9B of 10B used"},
	{CauseSendLimit, "account a has sent 9 messages in 5 minutes, as many as it may", "rate limit reached: account a has sent 9 messages in 5 minutes"},
	{CauseSentSpam, "server a/mx seems to send spam", "server a/mx is suspected of sending spam"},
	{CauseSentSpam, "server a/mx is blocked, for it sends spam", "server a/mx is blocked for sending spam"},
	{CauseVirus, "the message has a virus: Eicar", "the message contains a virus: Eicar"},
	{CauseDNSFailure, "block @a.example, by ann; DNS does not say whether it is allowed: no", "temporary DNS failure while checking the allowlist: block entry for @a.example, added by ann; no"},
	{CauseBlocked, "block @a.example, by ann: DMARC check failed", "block entry for @a.example, added by ann: unsubscribing does not work"},
	{CauseBlocked, "no mail is taken from @a.example here", "mail is not accepted from @a.example"},
	{CauseDNSBL, "192.0.2.1 is on block lists: bl.example", "IP address 192.0.2.1 is on DNS blocklists: bl.example"},
	{CauseHarvesting, "too many unknown addresses are tried", "too many attempts to reach unknown recipients"},
	{CauseUnknownUser, "the recipient's server does not know this address", "user unknown on the recipient's server, which said: Ann does not work here"},
	{CauseUnknownUser, "this address is not on the list of addresses for a.example", "user unknown: not on the recipient list for a.example"},
	{CauseVerifying, "the recipient's server is still being asked whether this address exists", "recipient verification in progress"},
	{CauseVerifying, "the customer wants mail for addresses only that his server knows, and it does not answer", "recipient verification is required, but the customer's server is unavailable"},
	{CauseGreylisted, "unknown server, first seen at 2026-01-01T00:00:00Z", "greylisted: server first seen at 2026-01-01T00:00:00Z"},
	{CauseTempFailure, "it was put off for him, and others wait for it, too", "deferred again for this recipient so that other recipients are not delayed"},
	{CauseTempFailure, "clamd does not work", "scanner unavailable: clamd"},
	{CauseTempFailure, "clamd has no answer: EOF", "scanner unavailable: clamd: EOF"},
	{CauseTempFailure, "its files cannot be looked into now: EOF", "attachment inspection failed temporarily: EOF"},
	{CauseUnscanned, "nobody can look into its files on this server", "attachments cannot be inspected on this server"},
	{CauseUnscanned, "its files exceed an inspection limit", "attachments exceed an inspection limit"},
	{CauseUnscanned, "its structure cannot be read: too deep", "cannot parse the MIME structure: too deep"},
	{CauseUnscanned, "the filter failed at it (proof)", "internal filter error (proof)"},
	{CauseUnscanned, "clamd has not looked at it: EOF", "not scanned by clamd: EOF"},
	{CauseFile, "a.zip cannot be looked into: it is cut off [unreadable-files]", "a.zip cannot be inspected: it is truncated [unreadable-files]"},
	{CauseSpam, "like a message that was taught as unwanted (6.0)", "similar to a message trained as unwanted (6.0)"},
}

func TestLegacyAndCurrentReasonsHaveTheSameCause(t *testing.T) {
	for _, c := range rewordedReasons {
		for _, reason := range []string{c.legacy, c.current} {
			header := Summary{Verdict: Quarantine, Reason: reason}.Header(Key{Secret: make([]byte, MinSecretBytes)}, MessageIdentity{})
			stored, _, _, _ := CutSummary(header)
			if got, fromHeader := explainLegacy(reason, "").Cause, explainLegacy(stored.Reason, "").Cause; got != c.want || fromHeader != c.want {
				t.Errorf("%q: cause %q, from the header %q; want %q", reason, got, fromHeader, c.want)
			}
		}
	}
}

func TestSpamRejectionHasNoCauseInEitherWording(t *testing.T) {
	const reason = "words: viagra (9.0)"
	for _, reply := range []string{"550 5.7.1 the recipient's filter takes this for unwanted mail: " + reason, defaultReply(Reject, reason).String()} {
		if got := explainLegacy(reason, reply).Cause; got != CauseSpam {
			t.Errorf("%q: cause %q, want none", reply, got)
		}
	}
}

// A node must refuse to release a virus even if it does not recognize the reason text.
func TestVirusReleaseIsBarredRegardlessOfWording(t *testing.T) {
	for _, reason := range []string{"virus Eicar", "wording of a later release", ""} {
		header := Summary{Verdict: Quarantine, Category: CategoryVirus, Reason: reason}.Header(Key{Secret: make([]byte, MinSecretBytes)}, MessageIdentity{})
		if got, err := (Reader{}).ReleaseRestriction("ann", nil, header, nil); got != RestrictedVirus || err != nil {
			t.Errorf("%q: barred %q, error %v; want %q", reason, got, err, RestrictedVirus)
		}
	}
}

// The cause shown to a customer must survive a round trip through the summary header, and must not depend on
// sender-chosen file names.
func TestALegacyCauseOutlivesTheHeader(t *testing.T) {
	for reason, want := range map[string]Cause{
		"spoofed sender: claims to be from jansen.example but was not sent by that domain": CauseSpoofed,
		"DMARC check failed: no signature of it, SPF fails":                                CauseForged,
		"virus Eicar (test)":                                         CauseVirus,
		"internal filter error (proof)":                              CauseUnscanned,
		"there is no room: 13MiB of 20MiB are used":                  CauseOverQuota,
		"block @example.net, by person/marloes: spam since May":      CauseBlocked,
		"virus free.exe is a program for Windows [windows-programs]": CauseFile,
		"the word viagra (4.2), a link to example.net (3.0)":         CauseSpam,
	} {
		field := Summary{Verdict: Quarantine, Reason: reason}.Header(Key{Secret: make([]byte, MinSecretBytes)}, MessageIdentity{})
		s, _, _, _ := CutSummary(field)
		if a, b := explainLegacy(reason, "").Cause, explainLegacy(s.Reason, "").Cause; a != want || b != want {
			t.Errorf("%q: %q, and %q out of the header; want %q", reason, a, b, want)
		}
	}
	for reply, want := range map[string]Cause{
		"552 5.2.2 <info@jansen.example>: mailbox full": CauseOverQuota,
		mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: defaultReply(Reject, "the word viagra (4.2)").Text}.String(): CauseSpam,
	} {
		if got := explainLegacy("whatever", reply).Cause; got != want {
			t.Errorf("%q: %q, want %q", reply, got, want)
		}
	}
}
