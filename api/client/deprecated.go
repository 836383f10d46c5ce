package client

import (
	"context"
	"io"
	"iter"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file keeps the names of earlier releases working.

type (
	// Deprecated: Use [BackupDownload].
	Fetched = BackupDownload
	// Deprecated: Use [FilterTestOptions].
	FilterTry = FilterTestOptions
	// Deprecated: Use [TrainOptions].
	Lesson = TrainOptions
	// Deprecated: Use [MailRef].
	Place = MailRef
	// Deprecated: Use [MergedHistoryPage].
	ToldPage = MergedHistoryPage
)

// Deprecated: Use [Client.Port25Status].
func (c *Client) Access(ctx context.Context, login mail.Login) (wire.Port25Status, error) {
	return c.Port25Status(ctx, login)
}

// Deprecated: Use [Client.Port25Summary].
func (c *Client) AccessSummary(ctx context.Context) (wire.Port25Summary, error) {
	return c.Port25Summary(ctx)
}

// Deprecated: Use [Client.Port25Statuses].
func (c *Client) Accesses(ctx context.Context, waiting bool, p Page) iter.Seq2[wire.Port25Status, error] {
	return c.Port25Statuses(ctx, waiting, p)
}

// Deprecated: Use [Client.ActOnMail].
func (c *Client) ActOnLetters(ctx context.Context, login mail.Login, folder int64, a wire.MailAction) (wire.MailActionResult, error) {
	return c.ActOnMail(ctx, login, folder, a)
}

// Deprecated: Use [Client.SetupGuide].
func (c *Client) Advice(ctx context.Context, login mail.Login, locale string, dns bool) (wire.SetupGuide, error) {
	return c.SetupGuide(ctx, login, locale, dns)
}

// Deprecated: Use [Client.AnswerPort25].
func (c *Client) AnswerAccess(ctx context.Context, login mail.Login, p wire.PutPort25Answer) error {
	return c.AnswerPort25(ctx, login, p)
}

// Deprecated: Use [Client.StartOIDCLogin].
func (c *Client) AskIssuer(ctx context.Context, a wire.OIDCRequest) (wire.OIDCRedirect, error) {
	return c.StartOIDCLogin(ctx, a)
}

// Deprecated: Use [Client.StartPasskeyLogin].
func (c *Client) AskPasskey(ctx context.Context) (wire.PasskeyChallenge, error) {
	return c.StartPasskeyLogin(ctx)
}

// Deprecated: Use [Client.DecidePort25].
func (c *Client) DecideAccess(ctx context.Context, login mail.Login, p wire.PutPort25Decision) error {
	return c.DecidePort25(ctx, login, p)
}

// Deprecated: Use [Client.RevokeClusterToken].
func (c *Client) DropClusterToken(ctx context.Context, id string) error {
	return c.RevokeClusterToken(ctx, id)
}

// Deprecated: Use [Client.Reset2FA].
func (c *Client) DropFactor(ctx context.Context, who, reason string) error {
	return c.Reset2FA(ctx, who, reason)
}

// Deprecated: Use [Client.RevokePasskeys].
func (c *Client) DropPasskeys(ctx context.Context, who, id, reason string) error {
	return c.RevokePasskeys(ctx, who, id, reason)
}

// Deprecated: Use [Client.RotateKey].
func (c *Client) ExchangeKey(ctx context.Context) (wire.Encryption, error) {
	return c.RotateKey(ctx)
}

// Deprecated: Use [Client.ExportPort25].
func (c *Client) ExportAccess(ctx context.Context, w io.Writer, format, table string) error {
	return c.ExportPort25(ctx, w, format, table)
}

// Deprecated: Use [Client.MergedHistory].
func (c *Client) HistoryTold(ctx context.Context, f wire.HistoryFilter, after string, limit int) (out MergedHistoryPage, err error) {
	return c.MergedHistory(ctx, f, after, limit)
}

// Deprecated: Use [Client.MailMessage].
func (c *Client) Letter(ctx context.Context, msg MailRef) (wire.MailMessage, error) {
	return c.MailMessage(ctx, msg)
}

// Deprecated: Use [Client.Attachment].
func (c *Client) LetterFile(ctx context.Context, msg MailRef, part int64) (Download, error) {
	return c.Attachment(ctx, msg, part)
}

// Deprecated: Use [Client.MailHTML].
func (c *Client) LetterPage(ctx context.Context, msg MailRef, remoteImages bool) (Download, error) {
	return c.MailHTML(ctx, msg, remoteImages)
}

// Deprecated: Use [Client.MailSource].
func (c *Client) LetterSource(ctx context.Context, msg MailRef) (Download, error) {
	return c.MailSource(ctx, msg)
}

// Deprecated: Use [Client.ListMail].
func (c *Client) Letters(ctx context.Context, login mail.Login, folder int64, filter wire.MailQuery) (wire.MailList, error) {
	return c.ListMail(ctx, login, folder, filter)
}

// Deprecated: Use [Client.CreateClusterToken].
func (c *Client) MakeClusterToken(ctx context.Context, o wire.ClusterTokenRequest) (wire.ClusterToken, error) {
	return c.CreateClusterToken(ctx, o)
}

// Deprecated: Use [Client.NewTOTPSecret].
func (c *Client) NewFactor(ctx context.Context) (wire.TOTPSecret, error) {
	return c.NewTOTPSecret(ctx)
}

// Deprecated: Use [Client.Users].
func (c *Client) People(ctx context.Context, p Page) iter.Seq2[wire.User, error] {
	return c.Users(ctx, p)
}

// Deprecated: Use [Client.User].
func (c *Client) Person(ctx context.Context, name string) (wire.User, error) {
	return c.User(ctx, name)
}

// Deprecated: Use [Client.Enable2FA].
func (c *Client) PutFactor(ctx context.Context, p wire.Enable2FA) (wire.RecoveryCodes, error) {
	return c.Enable2FA(ctx, p)
}

// Deprecated: Use [Client.PutUser].
func (c *Client) PutPerson(ctx context.Context, name string, p wire.PutUser) (wire.NewPassword, error) {
	return c.PutUser(ctx, name, p)
}

// Deprecated: Use [Client.QuarantinePreviews].
func (c *Client) QuarantineRead(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	return c.QuarantinePreviews(ctx, f, p)
}

// Deprecated: Use [Client.QuarantinePreviewsNewestFirst].
func (c *Client) QuarantineWords(ctx context.Context, f wire.Filter, p Page) iter.Seq2[wire.Quarantined, error] {
	return c.QuarantinePreviewsNewestFirst(ctx, f, p)
}

// Deprecated: Use [Client.Disable2FA].
func (c *Client) RemoveFactor(ctx context.Context, code string) error {
	return c.Disable2FA(ctx, code)
}

// Deprecated: Use [Client.RemoveUser].
func (c *Client) RemovePerson(ctx context.Context, name, reason string) error {
	return c.RemoveUser(ctx, name, reason)
}

// Deprecated: Use [Client.RequestPort25].
func (c *Client) RequestAccess(ctx context.Context, login mail.Login, p wire.PutPort25Request) error {
	return c.RequestPort25(ctx, login, p)
}

// Deprecated: Use [Client.RotateCA].
func (c *Client) Rotate(ctx context.Context, reason string) (wire.ClusterRotated, error) {
	return c.RotateCA(ctx, reason)
}

// Deprecated: Use [Client.SendMail].
func (c *Client) SendLetter(ctx context.Context, login mail.Login, d wire.Draft) (wire.DraftSent, error) {
	return c.SendMail(ctx, login, d)
}

// Deprecated: Use [Client.SetLineType].
func (c *Client) SetAccessLine(ctx context.Context, login mail.Login, home bool) error {
	return c.SetLineType(ctx, login, home)
}

// Deprecated: Use [Client.SetLifetimes].
func (c *Client) SetAges(ctx context.Context, name mail.Domain, p wire.LifetimesPatch) (wire.DomainLifetimes, error) {
	return c.SetLifetimes(ctx, name, p)
}

// Deprecated: Use [Client.ActivateDKIM].
func (c *Client) SignDKIM(ctx context.Context, domain, selector string, force bool) error {
	return c.ActivateDKIM(ctx, domain, selector, force)
}

// Deprecated: Use [Client.TrainFilter].
func (c *Client) TeachFilter(ctx context.Context, file io.Reader, name string, l TrainOptions, onProgress func(wire.Progress)) (wire.Progress, error) {
	return c.TrainFilter(ctx, file, name, l, onProgress)
}

// Deprecated: Use [Client.TrainMessage].
func (c *Client) TeachMessage(ctx context.Context, id string, l TrainOptions) error {
	return c.TrainMessage(ctx, id, l)
}

// Deprecated: Use [Client.AccountAudit].
func (c *Client) Trail(ctx context.Context, login mail.Login, next uint64, limit int) (wire.AuditPage, error) {
	return c.AccountAudit(ctx, login, next, limit)
}

// Deprecated: Use [Client.CheckOutbound].
func (c *Client) Travel(ctx context.Context, d mail.Domain) (wire.OutboundCheck, error) {
	return c.CheckOutbound(ctx, d)
}

// Deprecated: Use [Client.TestFilter].
func (c *Client) TryFilter(ctx context.Context, file io.Reader, q FilterTestOptions) iter.Seq2[wire.FilterTestResult, error] {
	return c.TestFilter(ctx, file, q)
}

// Deprecated: Use [Client.TestRule].
func (c *Client) TryRule(ctx context.Context, r wire.NewRule) (wire.RuleTestResult, error) {
	return c.TestRule(ctx, r)
}

// Deprecated: Use [Client.TestWebhook].
func (c *Client) TryWebhook(ctx context.Context, login mail.Login, number int64, event string) (wire.WebhookDelivery, error) {
	return c.TestWebhook(ctx, login, number, event)
}

// Deprecated: Use [Client.Impersonate].
func (c *Client) Visit(ctx context.Context, login mail.Login, reason string) error {
	return c.Impersonate(ctx, login, reason)
}

// Deprecated: Use [Client.MessageHistory].
func (c *Client) Way(ctx context.Context, id string) (wire.History, error) {
	return c.MessageHistory(ctx, id)
}

// Deprecated: Use [Client.CommentOnCase].
func (c *Client) WriteInCase(ctx context.Context, login mail.Login, number int, p wire.PutPort25Note) error {
	return c.CommentOnCase(ctx, login, number, p)
}
