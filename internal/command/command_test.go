package command

import (
	"context"
	"errors"
	"io"
	"testing"
)

type count struct{ limit int }

func (count) Result() (_ int) { return }

type reset struct{}

func (reset) NoResult() {}

type stub struct {
	result any
	err    error
	got    any
}

func (s *stub) ProposeCommand(_ context.Context, req Request) (any, error) {
	s.got = req.Command()
	return s.result, s.err
}

func TestProposeReturnsTypedResult(t *testing.T) {
	p := &stub{result: 3}
	if n, err := Propose(t.Context(), p, count{5}); n != 3 || err != nil || p.got != (count{5}) {
		t.Errorf("Propose = %d, %v; proposed %v", n, err, p.got)
	}
	if _, err := Propose(t.Context(), &stub{result: "3"}, count{}); err == nil {
		t.Error("Propose accepted a result of the wrong type")
	}
}

func TestProposerErrorIsReturned(t *testing.T) {
	p := &stub{err: io.EOF}
	if n, err := Propose(t.Context(), p, count{}); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("Propose = %d, %v", n, err)
	}
	if err := Do(t.Context(), p, reset{}); !errors.Is(err, io.EOF) || p.got != (reset{}) {
		t.Errorf("Do = %v; proposed %v", err, p.got)
	}
}
