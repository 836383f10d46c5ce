package client

import (
	"context"
	"io"
	"iter"
	"net/http"
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func accessPath(login mail.Login) string { return "/accounts/" + esc(string(login)) + "/access" }

func casePath(login mail.Login, number int) string {
	return accessPath(login) + "/cases/" + strconv.Itoa(number)
}

func (c *Client) post(ctx context.Context, path string, in any) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, path, nil, in)
	return err
}

// Accesses gives the accounts that have exceptions or cases, or only those in which something waits for somebody; the
// cursor is a login.
func (c *Client) Accesses(ctx context.Context, waiting bool, p Page) iter.Seq2[wire.Access, error] {
	q := p.query()
	q.Set("waiting", strconv.FormatBool(waiting))
	return rows[wire.Access](ctx, c, http.MethodGet, "/access", q, nil)
}

// Access tells what is open and closed for an account.
func (c *Client) Access(ctx context.Context, login mail.Login) (wire.Access, error) {
	return call[wire.Access](ctx, c, http.MethodGet, accessPath(login), nil, nil)
}

// AccessSummary tells how the export stands.
func (c *Client) AccessSummary(ctx context.Context) (wire.AccessSummary, error) {
	return call[wire.AccessSummary](ctx, c, http.MethodGet, "/access/summary", nil, nil)
}

// ExportAccess writes the open addresses. table is that of nftables; empty: the usual one.
func (c *Client) ExportAccess(ctx context.Context, w io.Writer, format, table string) error {
	q := url.Values{}
	add(q, "format", format)
	add(q, "table", table)
	return c.copy(ctx, w, "/access/export", q)
}

// AcceptExport says that the list is right, though it is empty or much shorter than it was.
func (c *Client) AcceptExport(ctx context.Context) error {
	return c.post(ctx, "/access/export/accept", nil)
}

// SetAccessLine says whether a line is for somebody who works at home.
func (c *Client) SetAccessLine(ctx context.Context, login mail.Login, home bool) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPut, accessPath(login)+"/line", nil, wire.PutAccessLine{Home: home})
	return err
}

// RequestAccess asks to open port 25 of an address.
func (c *Client) RequestAccess(ctx context.Context, login mail.Login, p wire.PutAccessRequest) error {
	return c.post(ctx, accessPath(login)+"/requests", p)
}

// DecideAccess grants or refuses that, or withdraws it.
func (c *Client) DecideAccess(ctx context.Context, login mail.Login, p wire.PutAccessDecision) error {
	return c.post(ctx, accessPath(login)+"/decisions", p)
}

// TestRelay asks for a test of a server.
func (c *Client) TestRelay(ctx context.Context, login mail.Login, p wire.PutAccessTest) error {
	return c.post(ctx, accessPath(login)+"/tests", p)
}

// Complain blocks for abuse, and gives the case.
func (c *Client) Complain(ctx context.Context, login mail.Login, p wire.PutAccessComplaint) (wire.AccessCase, error) {
	return call[wire.AccessCase](ctx, c, http.MethodPost, accessPath(login)+"/cases", nil, p)
}

// Case gives one with all that it holds.
func (c *Client) Case(ctx context.Context, login mail.Login, number int) (wire.AccessCase, error) {
	return call[wire.AccessCase](ctx, c, http.MethodGet, casePath(login, number), nil, nil)
}

// WriteInCase adds words to it.
func (c *Client) WriteInCase(ctx context.Context, login mail.Login, number int, p wire.PutAccessNote) error {
	return c.post(ctx, casePath(login, number)+"/notes", p)
}

// CloseCase ends it, and its blocks.
func (c *Client) CloseCase(ctx context.Context, login mail.Login, number int, p wire.CloseAccessCase) error {
	return c.post(ctx, casePath(login, number)+"/close", p)
}

// Disconnect has an access server end a session.
func (c *Client) Disconnect(ctx context.Context, login mail.Login, p wire.Disconnect) (wire.Disconnected, error) {
	return call[wire.Disconnected](ctx, c, http.MethodPost, accessPath(login)+"/disconnect", nil, p)
}
