package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
)

// Rules gives the operators' rules; with a queue, those that keep mail there.
func (c *Client) Rules(ctx context.Context, queue string) ([]wire.Rule, error) {
	q := url.Values{}
	add(q, "queue", queue)
	return call[[]wire.Rule](ctx, c, http.MethodGet, "/rules", q, nil)
}

// Rule gives one.
func (c *Client) Rule(ctx context.Context, id uint64) (wire.Rule, error) {
	return call[wire.Rule](ctx, c, http.MethodGet, rulePath(id), nil, nil)
}

// AddRule makes one.
func (c *Client) AddRule(ctx context.Context, r wire.NewRule) (wire.Rule, error) {
	return call[wire.Rule](ctx, c, http.MethodPost, "/rules", nil, r)
}

// TryRule tells what one would have matched, and changes nothing.
func (c *Client) TryRule(ctx context.Context, r wire.NewRule) (wire.RuleTrial, error) {
	return call[wire.RuleTrial](ctx, c, http.MethodPost, "/rules/trials", nil, r)
}

// ExtendRule lets one last so long from now.
func (c *Client) ExtendRule(ctx context.Context, id uint64, life string) (wire.Rule, error) {
	return call[wire.Rule](ctx, c, http.MethodPatch, rulePath(id), nil, wire.RuleLife{For: life})
}

// RemoveRule ends one, and tells how much it kept then.
func (c *Client) RemoveRule(ctx context.Context, id uint64, reason string) (wire.Rule, error) {
	q := url.Values{}
	add(q, "reason", reason)
	return call[wire.Rule](ctx, c, http.MethodDelete, rulePath(id), q, nil)
}

func rulePath(id uint64) string { return fmt.Sprint("/rules/", id) }
