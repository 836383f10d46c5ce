package endpoint

import (
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// progressInterval is how often progress is sent to the client.
const progressInterval = 200 * time.Millisecond

// maxWarningBytes limits the text of a warning, which may quote a very long value from a file.
const maxWarningBytes = 2 << 10

// Reporter streams the progress of a long-running operation to the client.
type Reporter struct {
	wire.Progress
	emit     func(any) error
	flush    func()
	lastSent time.Time
	SendErr  error // error from sending an intermediate progress line
}

// NewReporter returns a Reporter that writes each progress line with emit and then calls flush.
func NewReporter(emit func(any) error, flush func()) *Reporter {
	return &Reporter{emit: emit, flush: flush, lastSent: time.Now()}
}

// Progress returns a response that runs f and streams JSON lines of wire.Progress. If f succeeds, the last line has
// Final set.
func (s *Streamer) Progress(f func(p *Reporter) error) *huma.StreamResponse {
	return s.StreamFlush(func(emit func(any) error, flush func()) error {
		p := NewReporter(emit, flush)
		if err := f(p); err != nil {
			if len(p.Errors) > 0 || p.Seen > 0 {
				p.Send()
			}
			return err
		}
		p.Final = true
		return p.Send()
	})
}

// Fail counts one failed item and reports text to the client.
func (p *Reporter) Fail(text string) {
	p.Failed++
	p.Warn(text)
}

// Warn reports a nonfatal problem to the client. When the list of errors is full, Warn sends it rather than
// dropping a warning, because the user can fix only the problems that are reported.
func (p *Reporter) Warn(text string) {
	if len(p.Errors) == wire.MaxProgressErrors && p.SendErr == nil {
		p.SendErr = p.Send()
	}
	text = mail.ShortenMiddle(text, maxWarningBytes, maxWarningBytes/2) // the line number is at the start, and the reason often at the end
	if p.SendErr == nil {
		p.Errors = append(p.Errors, text)
	}
}

// SendIfDue sends a progress line if progressInterval has passed, the list of errors is full or changes are
// pending. An error means that the client has disconnected.
func (p *Reporter) SendIfDue() error {
	if p.SendErr != nil {
		return p.SendErr
	}
	if time.Since(p.lastSent) < progressInterval && len(p.Errors) < wire.MaxProgressErrors && len(p.Changes) == 0 {
		return nil
	}
	return p.Send()
}

// Send sends a progress line immediately and clears the errors and changes that it contained.
func (p *Reporter) Send() error {
	p.lastSent = time.Now()
	err := p.emit(p.Progress)
	p.flush()
	p.Errors, p.Changes = nil, nil
	return err
}
