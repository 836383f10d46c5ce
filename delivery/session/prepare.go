package session

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/spool"
)

// bodyReader reads the data of one message.
type bodyReader = io.ReadCloser

// prepare adapts a job to the extensions that the server advertises. Recipients that cannot be sent to this server
// are rejected locally, with the replies specified by RFC 5321 and RFC 6531. It reports whether anything is left to
// send.
func (p *pipeline) prepare(j *job) bool {
	if !p.checkTLS(j) || !p.checkFallbackLoop(j) || !p.sign(j) || !p.omitProviderSignature(j) {
		return false
	}
	e := &p.c.Ext
	j.conversion = nil // an earlier conversion may have been for another server
	if m := &j.msg; e.SizeLimit > 0 && m.Size > e.SizeLimit && m.BodySize() <= e.SizeLimit {
		// The message exceeds the limit only because of the headers that bsmtpd added. Omit them to avoid a bounce.
		m.Size, m.PrependHeaders, m.SkipBytes, j.smallBody = m.BodySize(), "", 0, nil
	}
	if e.SizeLimit > 0 && j.msg.Size > e.SizeLimit {
		p.rejectLocally(j, j.uniformResults(spool.Failed, mail.Reply{Code: 552, Status: mail.Status{5, 3, 4},
			Text: fmt.Sprintf("message size of %d bytes exceeds the limit of %s (%d bytes)", j.msg.Size, p.c.Host, e.SizeLimit)}))
		return false
	}
	if !p.rejectUnsafe(j) {
		return false
	}
	if !e.UTF8 && !p.rejectUTF8(j) {
		return false
	}
	if j.eightBitRefused() {
		return p.convert(j, sevenbit.NewForcedPlan)
	}
	// A Cisco PIX firewall hides the server's extensions, so assume 8-bit support. See doc/design/delivery.md.
	if !e.EightBit && !p.c.PIX {
		return p.convert(j, sevenbit.NewPlan)
	}
	r, err := p.openBody(j)
	if err != nil {
		p.onBodyError(j, err)
		return false
	}
	long, err := sevenbit.HasLongLine(r)
	r.Close()
	if err != nil {
		p.onBodyError(j, err)
		return false
	}
	return !long || p.convert(j, sevenbit.NewLongLinePlan)
}

// sign adds the signed summary header to a customer's message, unless the feeder has already done so. It returns false
// if the body is unreadable.
func (p *pipeline) sign(j *job) bool {
	err := p.signer.sign(j, p.openBody)
	if err != nil {
		p.onBodyError(j, err)
	}
	return err == nil
}

// jobSigner prepends the signed summary header to a customer's message that has none (guarantee F12).
type jobSigner struct {
	current func() *policy.Signer // nil unless the server is a customer's
	cache   *Cache
}

// sign prepends the header to j if it needs one. If it returns an error, no header was added.
func (s *jobSigner) sign(j *job, open func(*job) (bodyReader, error)) error {
	if s.current == nil {
		return nil
	}
	signer := s.current()
	if !signer.Signs(j.msg.PrependHeaders) {
		return nil
	}
	r, err := open(j)
	if err != nil {
		return err
	}
	defer r.Close()
	parser := s.cache.openHeader(r)
	defer s.cache.release(parser)
	if err := parser.Err(); err != nil {
		return err
	}
	header := signer.Header(j.msg.Arrived, policy.IdentityOf(parser.Header.Get))
	j.msg.PrependHeaders, j.msg.Size = header+j.msg.PrependHeaders, j.msg.Size+int64(len(header))
	if j.smallBody != nil {
		j.smallBody = slices.Concat([]byte(header), j.smallBody)
	}
	return nil
}

// eightBitRefused reports whether the previous attempt was rejected because of 8-bit data. The
// message is then converted to 7-bit, whatever the server advertises.
func (j *job) eightBitRefused() bool {
	return slices.ContainsFunc(j.to, func(r spool.Recipient) bool { return is8BitRejection(r.LastReply) })
}

func is8BitRejection(r mail.Reply) bool {
	return r.Permanent() && replyclass.Classify(replyclass.EndOfData, r).Mentions(replyclass.EightBit)
}

// retryAsSevenBit turns the first rejection of 8-bit data into a deferral. The reply is stored with
// the recipient, so the next attempt converts the message, also after a restart or on another node.
func retryAsSevenBit(m *spool.Message, rr *spool.RecipientResult, remote string) {
	if rr.Status != spool.Failed || remote == "" || !is8BitRejection(rr.Reply) {
		return
	}
	if !slices.ContainsFunc(m.To, func(r spool.Recipient) bool {
		return r.Address == rr.Address && is8BitRejection(r.LastReply)
	}) {
		rr.Status = spool.Deferred
	}
}

// convert uses newPlan to set up a conversion to 7-bit or to shorter lines. A message that cannot be converted, or
// would then exceed the server's size limit, is sent unchanged, because nearly all servers accept it. convert
// returns false if the body is unreadable.
func (p *pipeline) convert(j *job, newPlan func(func() (io.ReadCloser, error)) (*sevenbit.Plan, error)) bool {
	plan, err := newPlan(func() (io.ReadCloser, error) {
		r, err := p.openBody(j)
		return &exactReader{ReadCloser: r, remaining: j.msg.Size, size: j.msg.Size}, err
	})
	if err != nil && !sevenbit.IsTooManyParts(err) {
		p.onBodyError(j, err)
		return false
	}
	if limit := p.c.Ext.SizeLimit; plan != nil && (limit == 0 || plan.Size() <= limit) {
		j.conversion = plan
	}
	return true
}

// exactReader returns an error if a body does not have the expected size. Otherwise a truncated body could be
// converted and delivered as a complete message.
type exactReader struct {
	io.ReadCloser
	remaining, size int64
}

func (e *exactReader) Read(p []byte) (int, error) {
	n, err := e.ReadCloser.Read(p)
	if e.remaining -= int64(n); err == io.EOF && e.remaining != 0 {
		err = &bodyReadError{fmt.Errorf("the stored body is truncated after %d of %d bytes", e.size-e.remaining, e.size)}
	}
	return n, err
}

func noUTF8Reply(host string) mail.Reply {
	return mail.Reply{Code: 553, Status: mail.Status{5, 6, 7},
		Text: "the message has non-ASCII addresses, but " + host + " does not support SMTPUTF8"}
}

// rejectUTF8 fails the recipients that require SMTPUTF8, or all of them if the sender does. It reports whether any
// are left.
func (p *pipeline) rejectUTF8(j *job) bool {
	badSender := j.msg.From.NeedsUTF8()
	return p.rejectIf(j, noUTF8Reply(p.c.Host), func(r *spool.Recipient) bool { return badSender || r.Address.NeedsUTF8() })
}

func (p *pipeline) rejectUnsafe(j *job) bool {
	badSender := isUnsafeAddress(j.msg.From)
	return p.rejectIf(j, mail.Reply{Code: 553, Status: mail.Status{5, 1, 3}, Text: "invalid SMTP address syntax"},
		func(r *spool.Recipient) bool { return badSender || isUnsafeAddress(r.Address) })
}

// rejectIf fails the recipients for which match returns true, and reports whether any are left.
func (p *pipeline) rejectIf(j *job, reply mail.Reply, match func(*spool.Recipient) bool) bool {
	var keep []spool.Recipient
	var out []spool.RecipientResult
	for i := range j.to {
		if match(&j.to[i]) {
			out = append(out, spool.RecipientResult{Address: j.to[i].Address, Status: spool.Failed, Reply: reply})
		} else {
			keep = append(keep, j.to[i])
		}
	}
	if len(out) == 0 {
		return true
	}
	j.to = keep
	p.rejectLocally(j, out)
	return len(keep) > 0
}

// rejectLocally records results for recipients that cannot be sent to this server. A recipient that an earlier
// server deferred keeps that result, because that server may accept it later.
func (p *pipeline) rejectLocally(j *job, results []spool.RecipientResult) {
	for i := range results {
		at := slices.IndexFunc(j.deferrals, func(r spool.RecipientResult) bool { return r.Address == results[i].Address })
		if at >= 0 {
			results[i] = j.deferrals[at]
			results[i].Fault = cmp.Or(results[i].Fault, fault.Other) // the reply is a server's
		}
	}
	j.clearDeferrals(results)
	p.recordLocal(j, results)
}

// openBody opens the body of j. A small body is read in full, so that read errors are detected before the
// transaction starts. It is cached in j for later calls.
func (s *Session) openBody(j *job) (bodyReader, error) {
	if j.smallBody != nil {
		return io.NopCloser(bytes.NewReader(j.smallBody)), nil
	}
	if j.msg.Size <= MaxSmallBody {
		b, err := s.deps.State.ReadSmall(&j.msg)
		if err != nil {
			return nil, err
		}
		if b != nil {
			j.smallBody = b
			return io.NopCloser(bytes.NewReader(b)), nil
		}
	}
	r, err := s.deps.State.Open(&j.msg)
	if err != nil || j.msg.Size > MaxSmallBody {
		return r, err
	}
	defer r.Close()
	b := make([]byte, j.msg.Size)
	if n, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("the stored body is truncated after %d of %d bytes: %w", n, j.msg.Size, err)
	}
	j.smallBody = b
	return io.NopCloser(bytes.NewReader(b)), nil
}
