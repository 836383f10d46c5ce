package wire

// This file keeps the names of earlier releases working.

type (
	// Deprecated: Use [Port25Status].
	Access = Port25Status
	// Deprecated: Use [Port25Case].
	AccessCase = Port25Case
	// Deprecated: Use [Port25Closure].
	AccessClosure = Port25Closure
	// Deprecated: Use [Port25Exception].
	AccessException = Port25Exception
	// Deprecated: Use [Port25Export].
	AccessExport = Port25Export
	// Deprecated: Use [RelayTestLine].
	AccessLine = RelayTestLine
	// Deprecated: Use [Port25Note].
	AccessNote = Port25Note
	// Deprecated: Use [Port25Question].
	AccessQuestion = Port25Question
	// Deprecated: Use [Port25Server].
	AccessServer = Port25Server
	// Deprecated: Use [Port25Session].
	AccessSession = Port25Session
	// Deprecated: Use [Port25Summary].
	AccessSummary = Port25Summary
	// Deprecated: Use [RelayTest].
	AccessTest = RelayTest
	// Deprecated: Use [AddressRouteRequest].
	AddressRouteOrder = AddressRouteRequest
	// Deprecated: Use [SetupGuide].
	Advice = SetupGuide
	// Deprecated: Use [SetupSection].
	AdviceNote = SetupSection
	// Deprecated: Use [LifetimesPatch].
	AgesPatch = LifetimesPatch
	// Deprecated: Use [OIDCRequest].
	Ask = OIDCRequest
	// Deprecated: Use [OIDCRedirect].
	Asked = OIDCRedirect
	// Deprecated: Use [QueueSelection].
	Chosen = QueueSelection
	// Deprecated: Use [ClosePort25Case].
	CloseAccessCase = ClosePort25Case
	// Deprecated: Use [CloseLine].
	CloseAccessLine = CloseLine
	// Deprecated: Use [ClusterTokenRequest].
	ClusterTokenOrder = ClusterTokenRequest
	// Deprecated: Use [Sandbox].
	Confinement = Sandbox
	// Deprecated: Use [DNSAction].
	DNSDeed = DNSAction
	// Deprecated: Use [ActionRef].
	Deed = ActionRef
	// Deprecated: Use [DomainLifetimes].
	DomainAges = DomainLifetimes
	// Deprecated: Use [StreamFailure].
	Ending = StreamFailure
	// Deprecated: Use [TOTPSecret].
	Factor = TOTPSecret
	// Deprecated: Use [EffectiveFilter].
	FilterInForce = EffectiveFilter
	// Deprecated: Use [FilterTestResult].
	FilterTrial = FilterTestResult
	// Deprecated: Use [HistoryMerger].
	Folder = HistoryMerger
	// Deprecated: Use [SearchResults].
	Found = SearchResults
	// Deprecated: Use [OIDCCallback].
	Issued = OIDCCallback
	// Deprecated: Use [MailMessage].
	Letter = MailMessage
	// Deprecated: Use [MailAction].
	LetterAction = MailAction
	// Deprecated: Use [CalendarEvent].
	LetterEvent = CalendarEvent
	// Deprecated: Use [Attachment].
	LetterFile = Attachment
	// Deprecated: Use [MailSummary].
	LetterHead = MailSummary
	// Deprecated: Use [MailQuery].
	LetterQuery = MailQuery
	// Deprecated: Use [DraftSent].
	LetterSent = DraftSent
	// Deprecated: Use [MailList].
	Letters = MailList
	// Deprecated: Use [MailActionResult].
	LettersDone = MailActionResult
	// Deprecated: Use [ListResult].
	ListDone = ListResult
	// Deprecated: Use [MirrorRedelivery].
	MirrorSending = MirrorRedelivery
	// Deprecated: Use [PasskeyCreationOptions].
	NewPasskeyQuestion = PasskeyCreationOptions
	// Deprecated: Use [PasskeyAssertion].
	PasskeyAnswer = PasskeyAssertion
	// Deprecated: Use [PasskeyChallenge].
	PasskeyQuestion = PasskeyChallenge
	// Deprecated: Use [User].
	Person = User
	// Deprecated: Use [PutPort25Answer].
	PutAccessAnswer = PutPort25Answer
	// Deprecated: Use [PutPort25Complaint].
	PutAccessComplaint = PutPort25Complaint
	// Deprecated: Use [PutPort25Decision].
	PutAccessDecision = PutPort25Decision
	// Deprecated: Use [PutLineType].
	PutAccessLine = PutLineType
	// Deprecated: Use [PutPort25Note].
	PutAccessNote = PutPort25Note
	// Deprecated: Use [PutPort25Request].
	PutAccessRequest = PutPort25Request
	// Deprecated: Use [PutRelayTest].
	PutAccessTest = PutRelayTest
	// Deprecated: Use [Enable2FA].
	PutFactor = Enable2FA
	// Deprecated: Use [PutUser].
	PutPerson = PutUser
	// Deprecated: Use [ReopenLine].
	ReopenAccessLine = ReopenLine
	// Deprecated: Use [InlineForward].
	Retold = InlineForward
	// Deprecated: Use [RouteRequest].
	RouteOrder = RouteRequest
	// Deprecated: Use [RouteTestResult].
	RouteTrial = RouteTestResult
	// Deprecated: Use [RuleTTL].
	RuleLife = RuleTTL
	// Deprecated: Use [RuleTestResult].
	RuleTrial = RuleTestResult
	// Deprecated: Use [ActivateDKIM].
	SignDKIM = ActivateDKIM
	// Deprecated: Use [AnnouncedSource].
	SourceAhead = AnnouncedSource
	// Deprecated: Use [RecoveryCodes].
	SpareCodes = RecoveryCodes
	// Deprecated: Use [MergedHistoryRow].
	Told = MergedHistoryRow
	// Deprecated: Use [AuditPage].
	Trail = AuditPage
	// Deprecated: Use [OutboundCheck].
	Travel = OutboundCheck
	// Deprecated: Use [OutboundServer].
	TravelServer = OutboundServer
	// Deprecated: Use [AttemptsLeft].
	Tries = AttemptsLeft
	// Deprecated: Use [TestWebhook].
	TryWebhook = TestWebhook
	// Deprecated: Use [Impersonation].
	Visit = Impersonation
	// Deprecated: Use [WebhookDelivery].
	WebhookCall = WebhookDelivery
	// Deprecated: Use [LoginError].
	WrongLogIn = LoginError
)

const (
	// Deprecated: Use [ComplaintTruncated].
	ComplaintCut = ComplaintTruncated
	// Deprecated: Use [MinStaffPasswordLength].
	LeastOwnPassword = MinStaffPasswordLength
	// Deprecated: Use [MinPasswordLength].
	LeastPassword = MinPasswordLength
	// Deprecated: Use [MaxPasskeyNameLength].
	MostPasskeyName = MaxPasskeyNameLength
	// Deprecated: Use [MemberUnreachable].
	NoAnswer = MemberUnreachable
	// Deprecated: Use [LowSpaceWarning].
	Refusing = LowSpaceWarning
	// Deprecated: Use [RedeliveryFinished].
	SendingFinished = RedeliveryFinished
	// Deprecated: Use [RedeliveryRunning].
	SendingRuns = RedeliveryRunning
	// Deprecated: Use [RedeliveryStalled].
	SendingStalled = RedeliveryStalled
	// Deprecated: Use [StateBounced].
	StateReturned = StateBounced
	// Deprecated: Use [ReencryptionWarning].
	Unrewritten = ReencryptionWarning
	// Deprecated: Use [RestartWarning].
	Unstartable = RestartWarning
	// Deprecated: Use [WaitsDeferred].
	WaitsLater = WaitsDeferred
	// Deprecated: Use [WaitsDue].
	WaitsTurn = WaitsDue
	// Deprecated: Use [ClockSkewWarning].
	WrongClock = ClockSkewWarning
	// Deprecated: Use [WrongCurrentPassword].
	WrongOld = WrongCurrentPassword
)

var (
	// Deprecated: Use [InconclusiveReasons].
	AccessDoubts = InconclusiveReasons
)

// Deprecated: Use [Port25Case.IsTruncated].
func (c *Port25Case) Cut() bool {
	return c.IsTruncated()
}

// Deprecated: Use [RelayTest.IsRunning].
func (t *RelayTest) UnderWay() bool {
	return t.IsRunning()
}

// Deprecated: Use [Cluster.HasTwoVoters].
func (c Cluster) TwoVotes() bool {
	return c.HasTwoVoters()
}

// Deprecated: Use [Sandbox.ActiveFeatures].
func (c *Sandbox) Has() string {
	return c.ActiveFeatures()
}

// Deprecated: Use [Sandbox.MissingFeatures].
func (c *Sandbox) Lacks() (out []string) {
	return c.MissingFeatures()
}

// Deprecated: Use [Sandbox.State].
func (c *Sandbox) Word() string {
	return c.State()
}

// Deprecated: Use [TOTPURL].
func FactorURL(issuer, name, secret string) string {
	return TOTPURL(issuer, name, secret)
}

// Deprecated: Use [MergeHistory].
func Fold(rows []HistoryRow) []MergedHistoryRow {
	return MergeHistory(rows)
}

// Deprecated: Use [HistoryRow.PartialDelivery].
func (r *HistoryRow) Partly() int {
	return r.PartialDelivery()
}

// Deprecated: Use [HistoryRow.IsDeferred].
func (r *HistoryRow) PutOff() bool {
	return r.IsDeferred()
}

// Deprecated: Use [HistoryRow.RecipientsWithEvent].
func (r *HistoryRow) Those(kinds ...string) (recipients []string) {
	return r.RecipientsWithEvent(kinds...)
}

// Deprecated: Use [Hit.IsDeferred].
func (h *Hit) PutOff() bool {
	return h.IsDeferred()
}

// Deprecated: Use [MailContentSecurityPolicy].
func LetterPolicy(remoteImages bool) string {
	return MailContentSecurityPolicy(remoteImages)
}

// Deprecated: Use [QueueSummary.AcceptsNothing].
func (q *QueueSummary) LeavesAll() bool {
	return q.AcceptsNothing()
}

// Deprecated: Use [FindInlineForward].
func RetoldIn(text string) *InlineForward {
	return FindInlineForward(text)
}

// Deprecated: Use [Rule.HasLeftoverHolds].
func (r Rule) Forgotten() bool {
	return r.HasLeftoverHolds()
}
