package enforcer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"

	"bsmtpd/account/port25"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// The local part of a case's reply address is replyPrefix and a random 128-bit token in hexadecimal.
const (
	replyPrefix     = "case-"
	replyTokenBytes = 32
)

const (
	maxReadText = 256 << 10 // bytes read of a reply's text, including what it quotes
	cutMark     = "\n(the rest is in the postmaster's copy)"
)

// newToken returns 128 random bits in hexadecimal. Only the Run goroutine may call it.
func (e *Enforcer) newToken() string {
	return fmt.Sprintf("%016x%016x", e.rng.Uint64(), e.rng.Uint64())
}

// replyDomain returns the provider domain that contains this node's hostname, or else the hostname. A notice has a
// null sender, so its author passes DMARC only if it is aligned with the EHLO name (RFC 7489 section 3.1.2).
func (e *Enforcer) replyDomain() mail.Domain {
	hostname := mail.Domain(strings.ToLower(e.deps.Self.Hostname))
	for _, domain := range e.deps.Directory.ProviderDomains {
		if strings.HasSuffix(string(hostname), "."+string(domain)) {
			return domain
		}
	}
	return hostname
}

// assignReplyAddress gives a reply address to the case of a notice, unless it has one. It reports whether it changed
// the record. While a member is too old for reply addresses, notices are sent without one.
func (e *Enforcer) assignReplyAddress(ctx context.Context, rec *port25.Record, notice port25.Notice) (changed bool, err error) {
	c := rec.Case(notice.Case)
	if c == nil || c.ReplyAddress != "" {
		return false, nil
	}
	_, err = e.deps.Propose(ctx, port25.SetReplyAddress{Login: rec.Login, Case: c.Number, Address: mail.Address(replyPrefix + e.newToken() + "@" + string(e.replyDomain()))})
	if mail.KindOf(err) == mail.Conflict {
		return false, nil
	}
	return err == nil, err
}

// MatchReplyAddress reports whether an address has the form of a case's reply address and, if so, whether this node
// knows a case that has it.
func (e *Enforcer) MatchReplyAddress(to mail.Address) (hasForm, known bool, err error) {
	if local := to.Local(); len(local) != len(replyPrefix)+replyTokenBytes || !strings.EqualFold(local[:len(replyPrefix)], replyPrefix) {
		return false, false, nil
	}
	_, c, err := e.deps.Reader.CaseByReplyAddress(to)
	return true, c != nil, ignoreNotFound(err)
}

// HandleReply attaches a message for a reply address to its case, which starts a retest. It ignores automatic
// replies and bounces. The caller must also store the message, and must defer it after an error.
func (e *Enforcer) HandleReply(ctx context.Context, from, to mail.Address, message io.Reader) error {
	m := mimeparse.Open(message, mimeparse.Primary)
	if isAutomatic(from, m.Header) {
		return m.Err()
	}
	_, c, err := e.deps.Reader.CaseByReplyAddress(to)
	if err != nil {
		return ignoreNotFound(err)
	}
	cmd := port25.AddMailReply{To: to, Digest: replyDigest(m.Header), Text: replyText(m), Testable: e.CheckTestable(c.Address) == nil, By: "mail from " + string(from)}
	if err := m.Err(); err != nil {
		return err
	}
	result, err := e.deps.Propose(ctx, cmd)
	if err == nil {
		e.deps.Log.Info("reply to an abuse case received", "account", result.Login, "case", result.Case, "from", string(from))
	}
	return ignoreNotFound(err)
}

// isAutomatic reports whether a message is a bounce, a read receipt or an automatic reply (RFC 3834 section 2).
func isAutomatic(from mail.Address, h mimeparse.Header) bool {
	keyword := func(name string) string {
		value := strings.ToLower(h.Get(name))
		if i := strings.IndexAny(value, "; \t("); i >= 0 {
			return value[:i]
		}
		return value
	}
	return from.IsNull() || strings.EqualFold(from.Local(), "mailer-daemon") ||
		!slices.Contains([]string{"", "no"}, keyword("Auto-Submitted")) ||
		slices.Contains([]string{"bulk", "junk", "list", "auto_reply"}, keyword("Precedence")) ||
		keyword("Content-Type") == "multipart/report" ||
		h.Get("X-Autoreply") != "" || h.Get("X-Autorespond") != ""
}

// replyDigest identifies a message by its Message-ID. It returns 0 if there is none.
func replyDigest(h mimeparse.Header) uint64 {
	id := h.Get("Message-ID")
	if id == "" {
		return 0
	}
	sum := sha256.Sum256([]byte(id))
	return binary.BigEndian.Uint64(sum[:])
}

// replyText returns the text of a reply without quoted lines, as valid UTF-8 of at most port25.MaxReplyBytes. A
// message without text of its own is represented by its subject.
func replyText(m *mimeparse.Message) string {
	subject, text := m.Header.Decoded("Subject"), ""
	for p := m.Next(); p != nil; p = m.Next() {
		if !p.IsText() {
			continue
		}
		if text = withoutQuotes(p.ReadText(maxReadText).Text); text != "" {
			break
		}
	}
	text = strings.ToValidUTF8(cmp.Or(text, "Subject: "+subject), "\uFFFD")
	if len(text) > port25.MaxReplyBytes {
		return mail.Truncate(text, port25.MaxReplyBytes-len(cutMark)) + cutMark
	}
	return text
}

func withoutQuotes(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, ">") {
			b.WriteString(line)
		}
	}
	return strings.TrimSpace(b.String())
}
