package endpoint

import (
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
)

// progressInterval is how often a caller hears how far the work is.
const progressInterval = 200 * time.Millisecond

// Reporter tells a caller how far the work is.
type Reporter struct {
	wire.Progress
	emit     func(any) error
	flush    func()
	lastSent time.Time
	SendErr  error // of a line that was sent in between
}

// NewReporter returns a Reporter that writes each progress line with emit and then calls flush.
func NewReporter(emit func(any) error, flush func()) *Reporter {
	return &Reporter{emit: emit, flush: flush, lastSent: time.Now()}
}

// Progress answers with JSON lines of Progress; the last has Final, unless the
// work failed.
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

// Fail counts one that could not be done.
func (p *Reporter) Fail(text string) {
	p.Failed++
	p.Warn(text)
}

// Warn tells of something that stops nothing. Each text arrives, however many there are at
// once: what nobody reads of, nobody mends.
func (p *Reporter) Warn(text string) {
	if len(p.Errors) == wire.MaxProgressErrors && p.SendErr == nil {
		p.SendErr = p.Send()
	}
	if p.SendErr == nil {
		p.Errors = append(p.Errors, text)
	}
}

// SendIfDue sends a line when it is time; an error means that the caller has gone.
func (p *Reporter) SendIfDue() error {
	if p.SendErr != nil {
		return p.SendErr
	}
	if time.Since(p.lastSent) < progressInterval && len(p.Errors) < wire.MaxProgressErrors && len(p.Changes) == 0 {
		return nil
	}
	return p.Send()
}

func (p *Reporter) Send() error {
	p.lastSent = time.Now()
	err := p.emit(p.Progress)
	p.flush()
	p.Errors, p.Changes = nil, nil
	return err
}
