package session

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/spool"
)

// bodyReader gives the bytes of one message.
type bodyReader = io.ReadCloser

// prepare makes a message fit for what the server has said that it takes, and refuses
// here what it cannot be given, with the reply that RFC 5321 and 6531 foresee. It reports
// whether anything is left to be sent.
func (p *pipe) prepare(j *job) bool {
	if !p.fitting(j) {
		return false
	}
	e := &p.c.Ext
	j.seven = nil // another server may need it otherwise
	if m := &j.msg; e.SizeLimit > 0 && m.Size > e.SizeLimit && m.BodySize() <= e.SizeLimit {
		// It was not too large when it came: better without our fields than returned.
		m.Size, m.PrependHeaders, m.SkipBytes, j.small = m.BodySize(), "", 0, nil
	}
	if e.SizeLimit > 0 && j.msg.Size > e.SizeLimit {
		p.refuse(j, j.all(spool.Failed, mail.Reply{Code: 552, Status: mail.Status{5, 3, 4},
			Text: fmt.Sprintf("message size of %d bytes exceeds the limit of %s (%d bytes)", j.msg.Size, p.c.Host, e.SizeLimit)}))
		return false
	}
	if !p.withoutSpoilt(j) {
		return false
	}
	if !e.UTF8 && !p.withoutUTF8(j) {
		return false
	}
	if j.eightBitRefused() {
		return p.convert(j, sevenbit.NewForcedPlan)
	}
	// A PIX hides what the server behind it offers; see doc/design/delivery.md.
	if !e.EightBit && !p.c.PIX {
		return p.convert(j, sevenbit.NewPlan)
	}
	r, err := p.body(j)
	if err != nil {
		p.spoil(j, err)
		return false
	}
	long, err := sevenbit.HasLongLine(r)
	r.Close()
	if err != nil {
		p.spoil(j, err)
		return false
	}
	return !long || p.convert(j, sevenbit.NewLongLinePlan)
}

// eightBitRefused reports whether the previous attempt was rejected because of 8-bit data. The
// message is then converted to 7-bit, whatever the server advertises.
func (j *job) eightBitRefused() bool {
	return slices.ContainsFunc(j.to, func(r spool.Recipient) bool { return replyclass.Is8BitRejection(r.LastReply) })
}

// retryAsSevenBit turns the first rejection of 8-bit data into a deferral. The reply is stored with
// the recipient, so the next attempt converts the message, also after a restart or on another node.
func retryAsSevenBit(m *spool.Message, rr *spool.RecipientResult, remote string) {
	if rr.Status != spool.Failed || remote == "" || !replyclass.Is8BitRejection(rr.Reply) {
		return
	}
	if !slices.ContainsFunc(m.To, func(r spool.Recipient) bool {
		return r.Address == rr.Address && replyclass.Is8BitRejection(r.LastReply)
	}) {
		rr.Status = spool.Deferred
	}
}

// convert lets a message go out as 7-bit text, or without long lines. One that cannot be
// converted, or would be too large for the server then, goes as it is: nearly every server
// takes it.
func (p *pipe) convert(j *job, look func(func() (io.ReadCloser, error)) (*sevenbit.Plan, error)) bool {
	plan, err := look(func() (io.ReadCloser, error) {
		r, err := p.body(j)
		return &exactly{ReadCloser: r, left: j.msg.Size, size: j.msg.Size}, err
	})
	if err != nil && !sevenbit.IsTooManyParts(err) {
		p.spoil(j, err)
		return false
	}
	if limit := p.c.Ext.SizeLimit; plan != nil && (limit == 0 || plan.Size() <= limit) {
		j.seven = plan
	}
	return true
}

// exactly is a body of so many bytes. One that ends early must not be converted as if it
// were whole: the server would take it for the message.
type exactly struct {
	io.ReadCloser
	left, size int64
}

func (e *exactly) Read(p []byte) (int, error) {
	n, err := e.ReadCloser.Read(p)
	if e.left -= int64(n); err == io.EOF && e.left != 0 {
		err = &unreadable{fmt.Errorf("the stored body is truncated after %d of %d bytes", e.size-e.left, e.size)}
	}
	return n, err
}

func noUTF8(host string) mail.Reply {
	return mail.Reply{Code: 553, Status: mail.Status{5, 6, 7},
		Text: "the message has non-ASCII addresses, but " + host + " does not support SMTPUTF8"}
}

// withoutUTF8 fails the recipients that the server cannot be told.
func (p *pipe) withoutUTF8(j *job) bool {
	all := j.msg.From.NeedsUTF8()
	return p.without(j, noUTF8(p.c.Host), func(r *spool.Recipient) bool { return all || r.Address.NeedsUTF8() })
}

func (p *pipe) withoutSpoilt(j *job) bool {
	all := spoilt(j.msg.From)
	return p.without(j, mail.Reply{Code: 553, Status: mail.Status{5, 1, 3}, Text: "invalid SMTP address syntax"},
		func(r *spool.Recipient) bool { return all || spoilt(r.Address) })
}

// without fails the recipients for which bad holds, and reports whether any is left.
func (p *pipe) without(j *job, reply mail.Reply, bad func(*spool.Recipient) bool) bool {
	var keep []spool.Recipient
	var out []spool.RecipientResult
	for i := range j.to {
		if bad(&j.to[i]) {
			out = append(out, spool.RecipientResult{Address: j.to[i].Address, Status: spool.Failed, Reply: reply})
		} else {
			keep = append(keep, j.to[i])
		}
	}
	if len(out) == 0 {
		return true
	}
	j.to = keep
	p.refuse(j, out)
	return len(keep) > 0
}

// refuse gives the results of recipients whom this server cannot have. Whoever was only put
// off by a server before it may still be taken there, so that answer stands.
func (p *pipe) refuse(j *job, to []spool.RecipientResult) {
	for i := range to {
		at := slices.IndexFunc(j.said, func(r spool.RecipientResult) bool { return r.Address == to[i].Address })
		if at >= 0 {
			to[i] = j.said[at]
		}
	}
	j.hears(to)
	p.local(j, to)
}

// openBody opens a job's body. A small one is read whole, so that a body that
// cannot be read is found before the server is told about it; a later open of the
// same job gives it again.
func openBody(rows Rows, j *job) (bodyReader, error) {
	if j.small != nil {
		return io.NopCloser(bytes.NewReader(j.small)), nil
	}
	if j.msg.Size <= SmallBody {
		b, err := rows.ReadSmall(&j.msg)
		if err != nil {
			return nil, err
		}
		if b != nil {
			j.small = b
			return io.NopCloser(bytes.NewReader(b)), nil
		}
	}
	r, err := rows.Open(&j.msg)
	if err != nil || j.msg.Size > SmallBody {
		return r, err
	}
	defer r.Close()
	b := make([]byte, j.msg.Size)
	if n, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("the stored body is truncated after %d of %d bytes: %w", n, j.msg.Size, err)
	}
	j.small = b
	return io.NopCloser(bytes.NewReader(b)), nil
}
