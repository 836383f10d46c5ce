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
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/spool"
)

// prepare adapts a job to the server, and opens its data. It returns nil if nothing is left to send.
func (p *pipeline) prepare(j *job) io.ReadCloser {
	if p.path.mayQueueLocally() && p.hasLooped(j) {
		p.queueLocally(j, loopDeferral, true)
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
		r, err = p.openBody(j)
	}
	if err != nil {
		p.postBodyError(j, err)
		return nil
	}
	return j.convertBody(r)
}

func (p *pipeline) adaptHeaders(j *job) (err error) {
	switch {
	case j.wasOutOfStep: // it has them already
	case !p.queue.IsOutbound():
		err = p.sign(j)
	case !p.path.hop.IsDirect():
		err = p.omitProviderSignature(j)
	}
	if m := &j.msg; p.isTooLarge(m.Size) && !p.isTooLarge(m.BodySize()) {
		// The message exceeds the limit only because of the headers that bsmtpd added. Omit them to avoid a bounce.
		m.Size, m.PrependHeaders, m.SkipBytes, j.smallBody = m.BodySize(), "", 0, nil
	}
	return err
}

// sign prepends the signed summary header to a customer's message that has none (guarantee F12).
func (e *env) sign(j *job) error {
	signer := e.Signer()
	if !signer.Signs(j.msg.PrependHeaders) {
		return nil
	}
	h, err := e.readHeader(j)
	if err != nil {
		return err
	}
	header := signer.Header(j.msg.Arrived, policy.IdentityOf(h.Get))
	j.msg.PrependHeaders, j.msg.Size = header+j.msg.PrependHeaders, j.msg.Size+int64(len(header))
	if j.smallBody != nil {
		j.smallBody = slices.Concat([]byte(header), j.smallBody)
	}
	return nil
}

func (s *Session) readHeader(j *job) (mimeparse.Header, error) {
	r, err := s.openBody(j)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	parser := s.Cache.parsers.Get().(*mimeparse.Message)
	defer s.Cache.parsers.Put(parser)
	parser.Reset(r, mimeparse.Primary)
	return parser.Header, parser.Err()
}

// decideUnfit gives the recipients that cannot be sent to this server their results, and reports whether any are left.
func (p *pipeline) decideUnfit(j *job) bool {
	if reply := p.refusalOf(j); reply != (mail.Reply{}) {
		p.decideAll(j, reply)
		return false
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
	if results != nil {
		p.decide(j, results)
	}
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
	if p.isTooLarge(m.Size) {
		text := fmt.Sprintf("message size of %d bytes exceeds the limit of %s (%d bytes)", m.Size, p.Host, p.Ext.SizeLimit)
		return mail.Reply{Code: 552, Status: mail.Status{5, 3, 4}, Text: text}
	}
	return p.refusalFor(m.From)
}

func (c *conn) isTooLarge(size int64) bool { return c.Ext.SizeLimit > 0 && size > c.Ext.SizeLimit }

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
	if conversion != nil && !p.isTooLarge(conversion.Size()) {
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
	if j.smallBody == nil && j.msg.Size > MaxSmallBody {
		return s.State.Open(&j.msg)
	}
	var err error
	if j.smallBody == nil {
		j.smallBody, err = s.readSmallBody(&j.msg)
	}
	return io.NopCloser(bytes.NewReader(j.smallBody)), err
}

func (s *Session) readSmallBody(m *spool.Message) ([]byte, error) {
	b, err := s.State.ReadSmall(m)
	if b != nil || err != nil {
		return b, err
	}
	r, err := s.State.Open(m)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	b = make([]byte, m.Size)
	if n, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("the stored body is truncated after %d of %d bytes: %w", n, m.Size, err)
	}
	return b, nil
}
