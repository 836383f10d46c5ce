// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"fmt"
	"iter"
	"net/http"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Port25Statuses calls GET /access to list accounts with port 25 exceptions or abuse cases; the cursor is a login. If
// waiting is true, only accounts with a pending action are listed.
func (c *Client) Port25Statuses(ctx context.Context, waiting bool, p Page) iter.Seq2[wire.Port25Status, error] {
	q := p.query()
	set(q, "waiting", waiting)
	return c.list[wire.Port25Status](ctx, "/access", q)
}

// Port25Status calls GET /accounts/{login}/access to get an account's port 25 exceptions, blocks and latest open relay
// tests.
func (c *Client) Port25Status(ctx context.Context, login mail.Login) (wire.Port25Status, error) {
	return c.get[wire.Port25Status](ctx, "/accounts/"+esc(login)+"/access", nil)
}

// Port25Summary calls GET /access/summary to get the number of addresses with port 25 open, and whether the export is
// withheld.
func (c *Client) Port25Summary(ctx context.Context) (wire.Port25Summary, error) {
	return c.get[wire.Port25Summary](ctx, "/access/summary", nil)
}

// AcceptExport calls POST /access/export/accept to confirm that an empty or much shorter export is correct.
func (c *Client) AcceptExport(ctx context.Context) error {
	return c.exec(ctx, http.MethodPost, "/access/export/accept", nil, nil)
}

// SetLineType calls PUT /accounts/{login}/access/line to set the line type: home office or business.
func (c *Client) SetLineType(ctx context.Context, login mail.Login, home bool) error {
	return c.exec(ctx, http.MethodPut, "/accounts/"+esc(login)+"/access/line", nil, wire.PutLineType{Home: home})
}

// RequestPort25 calls POST /accounts/{login}/access/requests to request a port 25 exception for an IP address.
func (c *Client) RequestPort25(ctx context.Context, login mail.Login, p wire.PutPort25Request) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/requests", nil, p)
}

// DecidePort25 calls POST /accounts/{login}/access/decisions to grant, deny or revoke a port 25 exception, or ask for
// more information.
func (c *Client) DecidePort25(ctx context.Context, login mail.Login, p wire.PutPort25Decision) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/decisions", nil, p)
}

// AnswerPort25 calls POST /accounts/{login}/access/answers to answer a request for more information about a port 25
// exception.
func (c *Client) AnswerPort25(ctx context.Context, login mail.Login, p wire.PutPort25Answer) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/answers", nil, p)
}

// TestRelay calls POST /accounts/{login}/access/tests to run an open relay test on one of the account's servers.
func (c *Client) TestRelay(ctx context.Context, login mail.Login, p wire.PutRelayTest) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/tests", nil, p)
}

// Complain calls POST /accounts/{login}/access/cases to open an abuse case: block the server, then run an open relay
// test.
func (c *Client) Complain(ctx context.Context, login mail.Login, p wire.PutPort25Complaint) (wire.Port25Case, error) {
	return c.post[wire.Port25Case](ctx, "/accounts/"+esc(login)+"/access/cases", nil, p)
}

// Case calls GET /accounts/{login}/access/cases/{case} to get an abuse case with its complaints, findings and comments.
func (c *Client) Case(ctx context.Context, login mail.Login, number int) (wire.Port25Case, error) {
	return c.get[wire.Port25Case](ctx, "/accounts/"+esc(login)+"/access/cases/"+esc(fmt.Sprint(number)), nil)
}

// CommentOnCase calls POST /accounts/{login}/access/cases/{case}/notes to add a comment to an abuse case.
func (c *Client) CommentOnCase(ctx context.Context, login mail.Login, number int, p wire.PutPort25Note) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/cases/"+esc(fmt.Sprint(number))+"/notes", nil, p)
}

// CloseCase calls POST /accounts/{login}/access/cases/{case}/close to close an abuse case and lift its blocks.
func (c *Client) CloseCase(ctx context.Context, login mail.Login, number int, p wire.ClosePort25Case) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/cases/"+esc(fmt.Sprint(number))+"/close", nil, p)
}

// CloseLine calls POST /accounts/{login}/access/cases/{case}/close-line to close the ADSL line of an account whose
// abuse case is overdue.
func (c *Client) CloseLine(ctx context.Context, login mail.Login, number int, p wire.CloseLine) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/cases/"+esc(fmt.Sprint(number))+"/close-line", nil, p)
}

// ReopenLine calls POST /accounts/{login}/access/reopen-line to reopen a closed ADSL line.
func (c *Client) ReopenLine(ctx context.Context, login mail.Login, p wire.ReopenLine) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/access/reopen-line", nil, p)
}

// Disconnect calls POST /accounts/{login}/access/disconnect to ask the NAS to disconnect a session.
func (c *Client) Disconnect(ctx context.Context, login mail.Login, p wire.Disconnect) (wire.Disconnected, error) {
	return c.post[wire.Disconnected](ctx, "/accounts/"+esc(login)+"/access/disconnect", nil, p)
}
