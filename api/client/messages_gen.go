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
	set(q, "sort", sort)
	set(q, "mailboxes", mailboxes)
	set(q, "limit", limit)
	return c.get[wire.QueuesPreview](ctx, "/queues/preview", q)
}

// QueuesIn calls GET /queues to list queues with their age distribution, like qshape. state is [wire.StateQuarantine],
// or empty for the same result as [Client.Queues].
func (c *Client) QueuesIn(ctx context.Context, state string, ages, empty bool, p Page) iter.Seq2[wire.QueueSummary, error] {
	q := p.query()
	add(q, "state", state)
	set(q, "ages", ages)
	set(q, "empty", empty)
	return c.list[wire.QueueSummary](ctx, "/queues", q)
}

// Quarantined calls GET /quarantine/{id} to get a quarantined message with a preview, once for each account that has it
// in quarantine.
func (c *Client) Quarantined(ctx context.Context, id string) ([]wire.Quarantined, error) {
	return c.get[[]wire.Quarantined](ctx, "/quarantine/"+esc(id), nil)
}

// Message calls GET /messages/{id} to get the details of a message.
func (c *Client) Message(ctx context.Context, id string) (wire.Message, error) {
	return c.get[wire.Message](ctx, "/messages/"+esc(id), nil)
}

// MessageHistory calls GET /history/{id} to get a history entry with all its events.
func (c *Client) MessageHistory(ctx context.Context, id string) (wire.History, error) {
	return c.get[wire.History](ctx, "/history/"+esc(id), nil)
}

// ReportHistory calls PUT /history/{id}/report to report a received message as spam or not spam, or withdraw the
// report.
func (c *Client) ReportHistory(ctx context.Context, id string, r wire.SpamReport) (wire.SpamReportResult, error) {
	return c.call[wire.SpamReportResult](ctx, http.MethodPut, "/history/"+esc(id)+"/report", nil, r)
}

// DMARCReports calls GET /dmarc/reports to list the pending and recently sent DMARC aggregate reports of all nodes.
func (c *Client) DMARCReports(ctx context.Context, domain string) (wire.DMARCReports, error) {
	q := url.Values{}
	add(q, "domain", domain)
	return c.get[wire.DMARCReports](ctx, "/dmarc/reports", q)
}

// SendDMARCReports calls POST /dmarc/reports/send to end the reporting period and send all pending DMARC aggregate
// reports.
func (c *Client) SendDMARCReports(ctx context.Context) (wire.DMARCReports, error) {
	return c.post[wire.DMARCReports](ctx, "/dmarc/reports/send", nil, nil)
}

// Campaigns calls GET /filter/campaigns to list the messages that customers have reported, with the votes on their near
// duplicates.
func (c *Client) Campaigns(ctx context.Context, account mail.Login, message string, limit int) (wire.Campaigns, error) {
	q := url.Values{}
	add(q, "account", account)
	add(q, "message", message)
	set(q, "limit", limit)
	return c.get[wire.Campaigns](ctx, "/filter/campaigns", q)
}

// ForgetVotes calls DELETE /accounts/{login}/votes to delete the spam votes of an account and its user mailboxes, or of
// one user mailbox.
func (c *Client) ForgetVotes(ctx context.Context, login mail.Login) (wire.ForgottenVotes, error) {
	return c.call[wire.ForgottenVotes](ctx, http.MethodDelete, "/accounts/"+esc(login)+"/votes", nil, nil)
}

// FilterStats calls GET /history/stats to count inbound mail by filter verdict and day.
func (c *Client) FilterStats(ctx context.Context, account mail.Login, days int) (wire.FilterStats, error) {
	q := url.Values{}
	add(q, "account", account)
	set(q, "days", days)
	return c.get[wire.FilterStats](ctx, "/history/stats", q)
}

// CheckHeader calls POST /header/check to check from its headers whether a message passed through this system.
func (c *Client) CheckHeader(ctx context.Context, f wire.HeaderFields) (wire.HeaderCheck, error) {
	return c.post[wire.HeaderCheck](ctx, "/header/check", nil, f)
}

// Find calls GET /find to search for customers and recent messages by email address, domain, login, IP address, queue
// ID or Message-ID.
func (c *Client) Find(ctx context.Context, text string) (wire.SearchResults, error) {
	q := url.Values{}
	set(q, "q", text)
	return c.get[wire.SearchResults](ctx, "/find", q)
}

// Select calls POST /messages/selections to preview the messages that an action would affect: count, owners and
// subjects.
func (c *Client) Select(ctx context.Context, a wire.Action) (wire.Selection, error) {
	return c.post[wire.Selection](ctx, "/messages/selections", nil, a)
}

// ExportMessages calls POST /messages/exports to export messages with their envelopes, by ID or filter.
func (c *Client) ExportMessages(ctx context.Context, e wire.Export) iter.Seq2[wire.ExportLine, error] {
	return c.rows[wire.ExportLine](ctx, http.MethodPost, "/messages/exports", nil, e)
}

// Mailbox calls GET /accounts/{login}/mail to get an account's folders and storage usage.
func (c *Client) Mailbox(ctx context.Context, login mail.Login) (wire.Mailbox, error) {
	return c.get[wire.Mailbox](ctx, "/accounts/"+esc(login)+"/mail", nil)
}

// AddFolder calls POST /accounts/{login}/mail/folders to create a folder.
func (c *Client) AddFolder(ctx context.Context, login mail.Login, name string) (wire.MailFolder, error) {
	return c.post[wire.MailFolder](ctx, "/accounts/"+esc(login)+"/mail/folders", nil, wire.NewFolder{Name: name})
}

// ActOnMail calls POST /accounts/{login}/mail/folders/{folder}/actions to flag, move or delete messages in a folder; a
// failed request may be partially applied.
func (c *Client) ActOnMail(ctx context.Context, login mail.Login, folder int64, a wire.MailAction) (wire.MailActionResult, error) {
	return c.post[wire.MailActionResult](ctx, "/accounts/"+esc(login)+"/mail/folders/"+esc(fmt.Sprint(folder))+"/actions", nil, a)
}

// SendDraft calls POST /accounts/{login}/mail/send to send a message as an authenticated submission from the account,
// to all recipients or none.
func (c *Client) SendDraft(ctx context.Context, login mail.Login, d wire.DraftMessage) (wire.DraftSent, error) {
	return c.post[wire.DraftSent](ctx, "/accounts/"+esc(login)+"/mail/send", nil, d)
}

// SaveDraft calls POST /accounts/{login}/mail/drafts to save a message in the Drafts folder, replacing its earlier
// version.
func (c *Client) SaveDraft(ctx context.Context, login mail.Login, d wire.DraftMessage) (wire.DraftSaved, error) {
	return c.post[wire.DraftSaved](ctx, "/accounts/"+esc(login)+"/mail/drafts", nil, d)
}

// MailboxIndex calls GET /accounts/{login}/mail/index to get an account's folders with their UID counters, and the
// sources of its imports.
func (c *Client) MailboxIndex(ctx context.Context, login mail.Login) (wire.MailboxIndex, error) {
	return c.get[wire.MailboxIndex](ctx, "/accounts/"+esc(login)+"/mail/index", nil)
}

// FolderIndex calls GET /accounts/{login}/mail/folders/{folder}/index to list the messages in a folder by UID.
func (c *Client) FolderIndex(ctx context.Context, login mail.Login, folder int64) iter.Seq2[wire.IndexedMessage, error] {
	return c.list[wire.IndexedMessage](ctx, "/accounts/"+esc(login)+"/mail/folders/"+esc(fmt.Sprint(folder))+"/index", nil)
}

// ImportedMessages calls GET /accounts/{login}/mail/import/messages to list the records of imported messages.
func (c *Client) ImportedMessages(ctx context.Context, login mail.Login) iter.Seq2[wire.ImportedMessage, error] {
	return c.list[wire.ImportedMessage](ctx, "/accounts/"+esc(login)+"/mail/import/messages", nil)
}

// StartMailboxImport calls POST /accounts/{login}/mail/import to start or resume an import from another server.
func (c *Client) StartMailboxImport(ctx context.Context, login mail.Login, s wire.StartMailboxImport) (wire.ImportSource, error) {
	return c.post[wire.ImportSource](ctx, "/accounts/"+esc(login)+"/mail/import", nil, s)
}

// StartMailboxExport calls POST /accounts/{login}/mail/export to record an export of the mailbox in the audit log.
func (c *Client) StartMailboxExport(ctx context.Context, login mail.Login, path string) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/mail/export", nil, wire.StartMailboxExport{Path: path})
}

// ImportFolder calls POST /accounts/{login}/mail/import/folders to prepare a folder for imported messages, or complete
// its import.
func (c *Client) ImportFolder(ctx context.Context, login mail.Login, f wire.ImportFolder) (wire.ImportedFolder, error) {
	return c.post[wire.ImportedFolder](ctx, "/accounts/"+esc(login)+"/mail/import/folders", nil, f)
}

// UpdateImportedMessage calls POST /accounts/{login}/mail/import/updates to update the flags or the folder of an
// imported message.
func (c *Client) UpdateImportedMessage(ctx context.Context, login mail.Login, u wire.UpdateImportedMessage) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/mail/import/updates", nil, u)
}
