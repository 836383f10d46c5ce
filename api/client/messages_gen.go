// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// PreviewQueues calls GET /queues/preview to get the totals and the largest queues without reading every message.
func (c *Client) PreviewQueues(ctx context.Context, sort string, mailboxes bool, limit int) (wire.QueuesPreview, error) {
	q := url.Values{}
	q.Set("sort", sort)
	q.Set("mailboxes", fmt.Sprint(mailboxes))
	q.Set("limit", fmt.Sprint(limit))
	return call[wire.QueuesPreview](ctx, c, http.MethodGet, "/queues/preview", q, nil)
}

// QueuesIn calls GET /queues to list queues with their age distribution, like qshape. state is [wire.StateQuarantine],
// or empty for the same result as [Client.Queues].
func (c *Client) QueuesIn(ctx context.Context, state string, ages, empty bool, p Page) iter.Seq2[wire.QueueSummary, error] {
	q := p.query()
	add(q, "state", state)
	q.Set("ages", fmt.Sprint(ages))
	q.Set("empty", fmt.Sprint(empty))
	return rows[wire.QueueSummary](ctx, c, http.MethodGet, "/queues", q, nil)
}

// Quarantined calls GET /quarantine/{id} to get a quarantined message with a preview, once for each account that has it
// in quarantine.
func (c *Client) Quarantined(ctx context.Context, id string) ([]wire.Quarantined, error) {
	return call[[]wire.Quarantined](ctx, c, http.MethodGet, "/quarantine/"+esc(id), nil, nil)
}

// Message calls GET /messages/{id} to get the details of a message.
func (c *Client) Message(ctx context.Context, id string) (wire.Message, error) {
	return call[wire.Message](ctx, c, http.MethodGet, "/messages/"+esc(id), nil, nil)
}

// MessageHistory calls GET /history/{id} to get a history entry with all its events.
func (c *Client) MessageHistory(ctx context.Context, id string) (wire.History, error) {
	return call[wire.History](ctx, c, http.MethodGet, "/history/"+esc(id), nil, nil)
}

// ReportHistory calls PUT /history/{id}/report to report a received message as spam or not spam, or withdraw the
// report.
func (c *Client) ReportHistory(ctx context.Context, id string, r wire.SpamReport) (wire.SpamReportResult, error) {
	return call[wire.SpamReportResult](ctx, c, http.MethodPut, "/history/"+esc(id)+"/report", nil, r)
}

// DMARCReports calls GET /dmarc/reports to list the pending and recently sent DMARC aggregate reports of all nodes.
func (c *Client) DMARCReports(ctx context.Context, domain string) (wire.DMARCReports, error) {
	q := url.Values{}
	add(q, "domain", domain)
	return call[wire.DMARCReports](ctx, c, http.MethodGet, "/dmarc/reports", q, nil)
}

// SendDMARCReports calls POST /dmarc/reports/send to end the reporting period and send all pending DMARC aggregate
// reports.
func (c *Client) SendDMARCReports(ctx context.Context) (wire.DMARCReports, error) {
	return call[wire.DMARCReports](ctx, c, http.MethodPost, "/dmarc/reports/send", nil, nil)
}

// Campaigns calls GET /filter/campaigns to list the messages that customers have reported, with the votes on their near
// duplicates.
func (c *Client) Campaigns(ctx context.Context, account mail.Login, message string, limit int) (wire.Campaigns, error) {
	q := url.Values{}
	add(q, "account", string(account))
	add(q, "message", message)
	q.Set("limit", fmt.Sprint(limit))
	return call[wire.Campaigns](ctx, c, http.MethodGet, "/filter/campaigns", q, nil)
}

// ForgetVotes calls DELETE /accounts/{login}/votes to delete the spam votes of an account and its user mailboxes, or of
// one user mailbox.
func (c *Client) ForgetVotes(ctx context.Context, login mail.Login) (wire.ForgottenVotes, error) {
	return call[wire.ForgottenVotes](ctx, c, http.MethodDelete, "/accounts/"+esc(string(login))+"/votes", nil, nil)
}

// FilterStats calls GET /history/stats to count inbound mail by filter verdict and day.
func (c *Client) FilterStats(ctx context.Context, account mail.Login, days int) (wire.FilterStats, error) {
	q := url.Values{}
	add(q, "account", string(account))
	q.Set("days", fmt.Sprint(days))
	return call[wire.FilterStats](ctx, c, http.MethodGet, "/history/stats", q, nil)
}

// CheckHeader calls POST /header/check to check from its headers whether a message passed through this system.
func (c *Client) CheckHeader(ctx context.Context, f wire.HeaderFields) (wire.HeaderCheck, error) {
	return call[wire.HeaderCheck](ctx, c, http.MethodPost, "/header/check", nil, f)
}

// Find calls GET /find to search for customers and recent messages by email address, domain, login, IP address, queue
// ID or Message-ID.
func (c *Client) Find(ctx context.Context, text string) (wire.SearchResults, error) {
	q := url.Values{}
	q.Set("q", text)
	return call[wire.SearchResults](ctx, c, http.MethodGet, "/find", q, nil)
}

// Select calls POST /messages/selections to preview the messages that an action would affect: count, owners and
// subjects.
func (c *Client) Select(ctx context.Context, a wire.Action) (wire.Selection, error) {
	return call[wire.Selection](ctx, c, http.MethodPost, "/messages/selections", nil, a)
}

// Mailbox calls GET /accounts/{login}/mail to get an account's folders and storage usage.
func (c *Client) Mailbox(ctx context.Context, login mail.Login) (wire.Mailbox, error) {
	return call[wire.Mailbox](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/mail", nil, nil)
}

// AddFolder calls POST /accounts/{login}/mail/folders to create a folder.
func (c *Client) AddFolder(ctx context.Context, login mail.Login, name string) (wire.MailFolder, error) {
	return call[wire.MailFolder](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/folders", nil, wire.NewFolder{Name: name})
}

// ActOnMail calls POST /accounts/{login}/mail/folders/{folder}/actions to flag, move or delete messages in a folder; a
// failed request may be partially applied.
func (c *Client) ActOnMail(ctx context.Context, login mail.Login, folder int64, a wire.MailAction) (wire.MailActionResult, error) {
	return call[wire.MailActionResult](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/folders/"+esc(fmt.Sprint(folder))+"/actions", nil, a)
}

// SendDraft calls POST /accounts/{login}/mail/send to send a message as an authenticated submission from the account,
// to all recipients or none.
func (c *Client) SendDraft(ctx context.Context, login mail.Login, d wire.DraftMessage) (wire.DraftSent, error) {
	return call[wire.DraftSent](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/send", nil, d)
}

// SaveDraft calls POST /accounts/{login}/mail/drafts to save a message in the Drafts folder, replacing its earlier
// version.
func (c *Client) SaveDraft(ctx context.Context, login mail.Login, d wire.DraftMessage) (wire.DraftSaved, error) {
	return call[wire.DraftSaved](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/drafts", nil, d)
}

// MailboxIndex calls GET /accounts/{login}/mail/index to get an account's folders with their UID counters, and the
// sources of its imports.
func (c *Client) MailboxIndex(ctx context.Context, login mail.Login) (wire.MailboxIndex, error) {
	return call[wire.MailboxIndex](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/mail/index", nil, nil)
}

// FolderIndex calls GET /accounts/{login}/mail/folders/{folder}/index to list the messages in a folder by UID.
func (c *Client) FolderIndex(ctx context.Context, login mail.Login, folder int64) iter.Seq2[wire.IndexedMessage, error] {
	return rows[wire.IndexedMessage](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/mail/folders/"+esc(fmt.Sprint(folder))+"/index", nil, nil)
}

// ImportedMessages calls GET /accounts/{login}/mail/import/messages to list the records of imported messages.
func (c *Client) ImportedMessages(ctx context.Context, login mail.Login) iter.Seq2[wire.ImportedMessage, error] {
	return rows[wire.ImportedMessage](ctx, c, http.MethodGet, "/accounts/"+esc(string(login))+"/mail/import/messages", nil, nil)
}

// StartMailboxImport calls POST /accounts/{login}/mail/import to start or resume an import from another server.
func (c *Client) StartMailboxImport(ctx context.Context, login mail.Login, s wire.StartMailboxImport) (wire.ImportSource, error) {
	return call[wire.ImportSource](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/import", nil, s)
}

// StartMailboxExport calls POST /accounts/{login}/mail/export to record an export of the mailbox in the audit log.
func (c *Client) StartMailboxExport(ctx context.Context, login mail.Login, path string) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/export", nil, wire.StartMailboxExport{Path: path})
	return err
}

// ImportFolder calls POST /accounts/{login}/mail/import/folders to prepare a folder for imported messages, or complete
// its import.
func (c *Client) ImportFolder(ctx context.Context, login mail.Login, f wire.ImportFolder) (wire.ImportedFolder, error) {
	return call[wire.ImportedFolder](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/import/folders", nil, f)
}

// UpdateImportedMessage calls POST /accounts/{login}/mail/import/updates to update the flags or the folder of an
// imported message.
func (c *Client) UpdateImportedMessage(ctx context.Context, login mail.Login, u wire.UpdateImportedMessage) error {
	_, err := call[wire.Empty](ctx, c, http.MethodPost, "/accounts/"+esc(string(login))+"/mail/import/updates", nil, u)
	return err
}
