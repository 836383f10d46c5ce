package session

import (
	"bytes"
	"fmt"
	"io"
	"slices"

	"bsmtpd/delivery/plan"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/spool"
)

// prepare adapts a job to the server, and opens its data. It returns nil if nothing is left to send.
func (p *pipeline) prepare(j *job) io.ReadCloser {
	e := p.env
	if e.path.mayQueueLocally() && e.hasLooped(j) {
		e.queueLocally(j, loopDeferral, true)
		return nil
	}
	var r io.ReadCloser
	err := p.adaptHeaders(j)
	if err == nil && !p.decideUnfit(j) {
		return nil
	}
	if err == nil {
		err = p.planConversion(j)
	}
	if err == nil {
		r, err = e.openBody(j)
	}
	if err != nil {
		e.postBodyError(j, err)
		return nil
	}
	return j.convertBody(r)
}

func (p *pipeline) adaptHeaders(j *job) (err error) {
	switch e := p.env; {
	case j.wasOutOfStep: // it has them already
	case !e.queue.IsOutbound():
		err = e.sign(j)
	case !e.path.hop.IsDirect():
		err = e.omitProviderSignature(j)
	}
	if m, limit := &j.msg, p.Ext.SizeLimit; limit > 0 && m.Size > limit && m.BodySize() <= limit {
		// The message exceeds the limit only because of the headers that bsmtpd added. Omit them to avoid a bounce.
		m.Size, m.PrependHeaders, m.SkipBytes, j.smallBody = m.BodySize(), "", 0, nil
	}
	return err
}

// sign prepends the signed summary header to a customer's message that has none (guarantee F12).
func (e *env) sign(j *job) error {
	if e.deps.Signer == nil {
		return nil
	}
	signer := e.deps.Signer()
	if !signer.Signs(j.msg.PrependHeaders) {
		return nil
	}
	r, err := e.openBody(j)
	if err != nil {
		return err
	}
	defer r.Close()
	parser := e.deps.Cache.openHeader(r)
	defer e.deps.Cache.release(parser)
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

// decideUnfit gives the recipients that cannot be sent to this server their results, and reports whether any are left.
func (p *pipeline) decideUnfit(j *job) bool {
	if reply := p.refusalOf(j); reply != (mail.Reply{}) {
		p.decideAll(j, reply)
		return false
	}
	if !slices.ContainsFunc(j.to, func(r spool.Recipient) bool { return p.refusalFor(r.Address).Code != 0 }) {
		return true
	}
	var fit []spool.Recipient
	var results []spool.RecipientResult
	for i, r := range j.to {
		if reply := p.refusalFor(r.Address); reply.Code != 0 {
			results = append(results, resultsFor(j.to[i:i+1], fault.None, reply)...)
		} else {
			fit = append(fit, r)
		}
	}
	p.decide(j, results)
	j.to = fit
	return len(fit) > 0
}

// refusalOf returns why a message cannot be sent to this server, or the zero Reply.
func (p *pipeline) refusalOf(j *job) mail.Reply {
	m := &j.msg
	if p.SkipPolicy && m.TLS != mail.TLSOptional { // relaxTLSPolicy allowed this connection only for TLS-optional mail
		return p.policyReply
	}
	if m.TLS == mail.TLSRequired { // RFC 8689
		if connErr := p.CheckRequireTLS(p.client.Self); connErr != nil {
			return connErr.Reply
		}
	}
	// A fallback server that follows the domain's MX records returns the mail, which would circulate until it bounces.
	if p.mainError != nil && len(p.earlierPasses(j)) > 0 {
		return mail.Reply{Status: mail.Status{4, 4, 6}, Text: "it has already returned to this server once (mail loop)"}
	}
	if limit := p.Ext.SizeLimit; limit > 0 && m.Size > limit {
		text := fmt.Sprintf("message size of %d bytes exceeds the limit of %s (%d bytes)", m.Size, p.Host, limit)
		return mail.Reply{Code: 552, Status: mail.Status{5, 3, 4}, Text: text}
	}
	return p.refusalFor(m.From)
}

// refusalFor is like refusalOf for one address. The replies are those of RFC 5321 and RFC 6531.
func (p *pipeline) refusalFor(a mail.Address) mail.Reply {
	switch {
	case plan.IsUnsafeAddress(a):
		return mail.Reply{Code: 553, Status: mail.Status{5, 1, 3}, Text: "invalid SMTP address syntax"}
	case !p.Ext.UTF8 && a.NeedsUTF8():
		text := "the message has non-ASCII addresses, but " + p.Host + " does not support SMTPUTF8"
		return mail.Reply{Code: 553, Status: mail.Status{5, 6, 7}, Text: text}
	}
	return mail.Reply{}
}

// eightBitRefused reports whether the previous attempt was rejected because of 8-bit data. The
// message is then converted to 7-bit, whatever the server advertises.
func (j *job) eightBitRefused() bool { return slices.ContainsFunc(j.to, plan.Was8BitRejected) }

// planConversion sets up a conversion to 7-bit or to shorter lines, if the server needs one.
func (p *pipeline) planConversion(j *job) error {
	if j.eightBitRefused() {
		return p.convert(j, sevenbit.NewForcedPlan)
	}
	// A Cisco PIX firewall hides the server's extensions, so assume 8-bit support. See doc/design/delivery.md.
	if !p.Ext.EightBit && !p.PIX {
		return p.convert(j, sevenbit.NewPlan)
	}
	r, err := p.openBody(j)
	if err != nil {
		return err
	}
	defer r.Close()
	isLong, err := sevenbit.HasLongLine(r)
	if err != nil || !isLong {
		return err
	}
	return p.convert(j, sevenbit.NewLongLinePlan)
}

// convert sets the conversion of j. A message that cannot be converted, or would then exceed the server's size limit, is
// sent unchanged, because nearly all servers accept it.
func (p *pipeline) convert(j *job, newPlan func(func() (io.ReadCloser, error)) (*sevenbit.Plan, error)) error {
	conversion, err := newPlan(func() (io.ReadCloser, error) {
		r, err := p.openBody(j)
		return &exactReader{ReadCloser: r, remaining: j.msg.Size, size: j.msg.Size}, err
	})
	if err != nil && !sevenbit.IsTooManyParts(err) {
		return err
	}
	if limit := p.Ext.SizeLimit; conversion != nil && (limit == 0 || conversion.Size() <= limit) {
		j.conversion = conversion
	}
	return nil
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

// openBody opens the body of j. A small body is read in full, so that read errors are detected before the
// transaction starts. It is cached in j for later calls.
func (s *Session) openBody(j *job) (io.ReadCloser, error) {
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
