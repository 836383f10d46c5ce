// Package command proposes replicated commands through a [Proposer] and returns their typed results.
//
// A command type opts in with a marker method: Result for [Propose], or NoResult for [Do]. A command that needs
// more than a plain proposal, such as a message body or a retry, has no marker. It can be proposed only through
// its own method of cluster.Node.
package command

import (
	"context"
	"errors"
	"fmt"
)

// ErrDryRunTooLarge means that a Proposer that only simulates commands cannot hold any more changes.
var ErrDryRunTooLarge = errors.New("the dry run has reached its memory limit")

// WithResult is a command whose result has type R. The method only declares that type and is never called.
type WithResult[R any] interface{ Result() R }

// WithoutResult is a command that only succeeds or fails. The method is never called.
type WithoutResult interface{ NoResult() }

// Proposer commits commands to the replicated log. It is implemented by cluster.Node.
type Proposer interface {
	// ProposeCommand returns the command's result once it is committed and applied on this node.
	// After an error of kind mail.Unavailable, the command may still take effect.
	ProposeCommand(ctx context.Context, req Request) (any, error)
}

// Request carries a command to a Proposer. Only Propose and Do can fill one, so the command has a marker.
type Request struct{ cmd any }

// Command returns the command.
func (r Request) Command() any { return r.cmd }

// Unsupported returns the error for a Proposer that does not handle the command.
func (r Request) Unsupported() error { return fmt.Errorf("command %T is not supported", r.cmd) }

// Propose proposes a command, waits until this node has applied it, and returns its result.
func Propose[R any](ctx context.Context, p Proposer, cmd WithResult[R]) (R, error) {
	v, err := p.ProposeCommand(ctx, Request{cmd})
	result, ok := v.(R)
	if err == nil && !ok {
		err = fmt.Errorf("cluster: command %T returned an unexpected %T", cmd, v)
	}
	return result, err
}

// Do is Propose for a command without a result.
func Do(ctx context.Context, p Proposer, cmd WithoutResult) error {
	_, err := p.ProposeCommand(ctx, Request{cmd})
	return err
}
