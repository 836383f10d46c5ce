package mover

import (
	"bytes"
	"context"
	"io"

	"bsmtpd/account/move"
	"bsmtpd/mail"
)

// maxTransports is the number of destinations to which connections are kept.
const maxTransports = 64

// route identifies the connections that moves to one destination can share.
type route struct{ url, ca string }

// Forward sends a request to the destination's Deps.ReceiveForwarded, and returns the reply. The error has kind
// mail.Denied if the destination does not accept the move's credential. That credential identifies the destination,
// so a cluster that was restored from its backup is accepted too.
func (s *Service) Forward(ctx context.Context, o *move.Outgoing, request io.Reader, _ int64) ([]byte, error) {
	record, err := s.moves().Job(o.Ref)
	if err != nil {
		return nil, err
	}
	if record == nil {
		return nil, mail.Fail(mail.NotFound, "account "+string(o.Login)+" has no move "+string(o.ID))
	}
	p, err := s.sharedPeer(route{o.To.URL, record.CA}, credential(o))
	if err != nil {
		return nil, err
	}
	return p.exchange(ctx, stepForward, request)
}

// probe returns nil if the cluster at the end of a route accepts a move's mail.
func (s *Service) probe(ctx context.Context, o *move.Outgoing, r route) error {
	p, err := s.sharedPeer(r, credential(o))
	if err != nil {
		return err
	}
	text, err := p.exchange(ctx, stepForward, bytes.NewReader(new(move.Request).Encode()))
	if err == nil {
		_, err = move.DecodeReply(text, o.Login)
	}
	return err
}

func (s *Service) sharedPeer(r route, token string) (*peer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.transports[r] == nil {
		p, err := s.connect(move.Peer{URL: r.url}, r.ca, "")
		if err != nil {
			return nil, err
		}
		if len(s.transports) == maxTransports {
			s.closeTransportsLocked()
		}
		s.transports[r] = p.client
	}
	return &peer{client: s.transports[r].WithToken(token)}, nil
}

func (s *Service) closeTransports() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeTransportsLocked()
}

func (s *Service) closeTransportsLocked() {
	for _, c := range s.transports {
		c.Close()
	}
	clear(s.transports)
}
