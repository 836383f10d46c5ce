package machine

import (
	"reflect"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/inbox"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/move/records"
	"bsmtpd/cluster/ownership/claims"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/votes"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Kind is the number that identifies a type of command in the log. A number is never reused with another meaning. A
// node that encounters an unknown kind stops rather than diverge.
type Kind uint64

// Kinds that the code refers to by name.
const (
	kindDowngrade    Kind = 26 // reserved; see ErrDowngrade
	kindCompare      Kind = 27
	kindFinalize     Kind = 28
	kindRecallChunks Kind = 377
)

// commands is the table of all commands, by kind. See CONTRIBUTING.md for how to add one. Any number
// missing here and in legacy.go is free, except kindDowngrade.
//
// The columns are:
//   - the version of the payload, which releases before 2.0.0 check;
//   - the protocol version that the command requires (see ProtocolVersion), which a versionedPayload may raise;
//   - its properties;
//   - the handler, built with an adapter (see adapters.go).
var commands = withLegacyCommands(map[Kind]commandSpec{
	2:  {1, 1, newMail, onSpoolWithBody(spool.Stage.Apply)},
	3:  {3, 1, 0, onSpool(spool.Claim.Apply)},
	4:  {2, 1, 0, onSpool(spool.Settle.Apply)},
	5:  {4, 1, 0, handle[spool.Finish](applyFinish)},
	6:  {1, 1, 0, handle[spool.Trigger](applyTrigger)},
	7:  {1, 1, 0, onSpool(spool.Sweep.Apply)},
	8:  {2, 1, changesFrozen, onSpool(spool.Expire.Apply)},
	9:  {3, 1, auditsFrozen, handle[spool.Act](applyAct)},
	10: {2, 1, 0, handleNoReply[spool.HoldQueue](holdQueue)},
	11: {2, 1, 0, handleNoReply[spool.Suspend](applySuspend)},
	12: {2, 1, 0, onSpoolNoReply(spool.DiscardDSN.Apply)},
	13: {2, 23, newMail, handleWithBody[intake.Message](applyMessage)},
	14: {2, 2, 0, onSpool(spool.SettleWithTrash.Apply)},
	15: {1, 2, auditsFrozen, handle[spool.ActWithTrash](actWithTrash)},
	16: {1, 2, 0, onSpoolNoReply(spool.SetProblem.Apply)},
	17: {1, 2, 0, handleWithBody[spool.NotifyProblems](notifyProblems)},
	18: {1, 8, auditsFrozen, handle[spool.Release](applyRelease)},
	19: {1, 8, changesFrozen, onSpool(spool.ExpireWithGrace.Apply)},

	20: {2, 1, 0, handle[directory.Event](applyLogin)},
	21: {2, 1, accountCache, handle[directory.PutAccounts](putAccounts)},
	22: {2, 1, accountCache, handle[directory.PutDomains](putDomains)},
	23: {2, 1, accountCache, handleNoReply[directory.RemoveAccount](removeAccount)},
	24: {1, 1, accountCache, handleNoReply[directory.RemoveDomain](removeDomain)},
	25: {2, 2, 0, handle[directory.TimedEvent](applyTimedLogin)},

	kindCompare:  {1, 2, 0, handleNoReply(func(*txn, Compare) error { return nil })}, // sets ApplyResult.Compare
	kindFinalize: {1, 24, memberCache, handleNoReply[Finalize](applyFinalize)},
	30:           {3, 1, 0, handleNoReply[Settings](putSettings)},

	40: {1, 1, memberCache | anyRelease, handleNoReply[membership.InitCluster](initCluster)},
	41: {1, 1, memberCache | anyRelease, handleNoReply[membership.PutToken](putToken)},
	42: {1, 1, memberCache | anyRelease, handleNoReply[membership.RevokeToken](revokeToken)},
	43: {1, 1, memberCache | anyRelease, handle[membership.Admit](applyAdmit)},
	44: {1, 1, memberCache | anyRelease, handle[membership.PutMember](putMember)},
	45: {1, 1, memberCache | anyRelease, handle[membership.RemoveMember](removeMemberWithGrace)},
	46: {1, 3, memberCache, handle[membership.RotateCA](rotateCA)},

	51:  {2, 4, 0, handleNoReply[history.RecordRefusals](recordRefusals)},
	52:  {1, 4, 0, handle[history.Expire](expireHistory)},
	53:  {1, 4, 0, handleNoReply[learned.Learn](applyLearn)},
	54:  {1, 4, 0, onState(learned.Expire.Apply)},
	55:  {1, 4, accountCache, handle[lists.Put](putLists)},
	56:  {2, 4, accountCache | accountsOnly, handle[policy.Put](putPolicy)},
	58:  {1, 4, accountCache, onState(policy.PutKey.Apply)},
	59:  {1, 4, accountCache, onState(lists.Expire.Apply)},
	60:  {1, 4, 0, handle[learned.ChangeRecipients](changeRecipients)},
	350: {1, 20, 0, handleNoReply[learned.LearnSenders](learnSenders)},
	351: {1, 23, 0, onStateNoReply(learned.LearnMoves.Apply)},
	463: {1, 25, 0, handleNoReply[votes.Cast](castVotes)},
	464: {1, 25, 0, handle[votes.Forget](forgetVotes)},
	61:  {1, 4, 0, handleNotice[SendQuotaWarning]()},
	62:  {1, 4, 0, handleWithBody[spool.Digest](applyDigest)},

	71:  {1, 6, accountCache | accountsOnly, handleNoReply[relay.PutServer](putServer)},
	72:  {1, 6, accountCache, handleNoReply[relay.RemoveServer](removeServer)},
	73:  {1, 6, 0, handle[credentials.Put](putSecrets)},
	74:  {1, 6, 0, handleNoReply[credentials.Remove](removeSecret)},
	75:  {1, 6, 0, onStateUntimed(credentials.Renew.Apply)},
	76:  {1, 6, auditsFrozen | keepsFrozenMail, handle[relay.RecordAbuse](recordAbuse)},
	77:  {1, 6, auditsFrozen | keepsFrozenMail, handleNoReply[relay.SetStatus](setServerStatus)},
	78:  {1, 6, 0, handleNotice[SendAbuseNotice]()},
	300: {1, 19, auditsFrozen | keepsFrozenMail, handle[relay.RecordFailures](recordFailures)},
	301: {1, 19, 0, handleNotice[SendBurstAlarm]()},
	360: {1, 20, auditsFrozen | keepsFrozenMail, handle[relay.RecordComplaint](recordComplaint)},
	81:  {2, 6, 0, handle[relay.PutDKIM](putDKIM)},
	82:  {1, 6, 0, handleNoReply[relay.ChangeDKIM](changeDKIM)},
	83:  {1, 6, accountCache, handleNoReply[relay.PutForward](putForward)},
	84:  {1, 6, accountCache, handleNoReply[relay.RemoveForward](removeForward)},
	85:  {1, 6, accountCache, onState(relay.PutSRSKey.Apply)},
	86:  {1, 6, 0, handleNotice[RecordListings]()},
	90:  {1, 6, 0, onSpool(spool.RequestDelivery.Apply)},
	91:  {1, 6, 0, onSpool(spool.TakeOver.Apply)},
	92:  {1, 7, 0, onSpool(spool.WarnDelayed.Apply)},
	93:  {1, 7, 0, onState(relay.Expire.Apply)},
	95:  {1, 7, 0, handleNotice[RecordSPFStatus]()},

	96:  {2, 8, 0, handleNoReply[users.Put](putUser)},
	97:  {1, 8, 0, handleNoReply[users.Remove](removeUser)},
	98:  {2, 8, 0, handleNoReply[users.StartSession](startSession)},
	99:  {1, 8, auditsFrozen | keepsFrozenMail, handle[users.EndSessions](endSessions)},
	100: {1, 8, auditsFrozen | keepsFrozenMail, handleNoReply[users.ViewAccount](viewAccount)},
	101: {1, 8, 0, onStateNoReply(users.CountTOTPAttempt.Apply)},
	102: {1, 8, 0, handleNoReply[users.PutTOTP](putTOTP)},
	103: {1, 8, accountCache | accountsOnly, handleNoReply[users.AssignPartner](assignPartner)},
	104: {1, 8, 0, handle[users.Expire](expireSessions)},
	105: {2, 8, 0, handleNotice[SendLoginLink]()},
	110: {1, 8, auditsFrozen | keepsFrozenMail, handleNoReply[users.ViewMessage](viewMessage)},

	115: {1, 8, 0, handleNoReply[membership.RecordBackup](recordBackup)},
	118: {2, 8, accountCache, handleNotice[PlaceOrder]()},
	119: {1, 8, 0, handleNoReply[users.PutPasskey](putPasskey)},
	120: {1, 8, 0, handleNoReply[users.RemovePasskey](removePasskey)},

	122: {1, 8, 0, onStateNoReply(directory.Announce.Apply)},
	123: {1, 8, 0, handleWithBody[SendAnnouncement](sendAnnouncement)},
	124: {1, 8, 0, onStateNoReply(directory.WithdrawAnnouncement.Apply)},
	125: {1, 8, 0, onState(directory.ExpireAnnouncements.Apply)},

	130: {1, 11, keepsFrozenMail, handle[folders.Index](indexFolders)},
	131: {1, 11, keepsFrozenMail, onSpoolNoReply(folders.SetCluster.Apply)},
	132: {1, 11, keepsFrozenMail, onSpoolNoReply(folders.Manage.Apply)},
	133: {2, 11, keepsFrozenMail, onSpoolNoReply(folders.StoreFlags.Apply)},
	134: {2, 11, keepsFrozenMail, onSpool(folders.Delete.Apply)},
	135: {2, 11, copiesMail | keepsFrozenMail, handle[folders.Transfer](applyTransfer)},
	136: {1, 11, newMail | keepsFrozenMail, onSpoolWithBody(folders.Append.Apply)},
	137: {1, 11, keepsFrozenMail, handle[folders.AcquireLease](acquireLease)},
	138: {1, 11, keepsFrozenMail, onSpool(folders.RenewLease.Apply)},
	139: {2, 11, keepsFrozenMail, onSpool(folders.ReleaseLease.Apply)},

	140: {1, 12, accountCache, handleNoReply[catalog.Configure](configureMirror)},
	143: {1, 12, 0, onStateNoReply(catalog.CountPasswordAttempt.Apply)},
	144: {1, 12, 0, handleNoReply[catalog.ReportResend](reportResend)},
	146: {1, 12, 0, onStateUntimed(catalog.ConfirmDestroyed.Apply)},
	147: {1, 12, 0, handle[catalog.Expire](expireMirrorCopies)},

	150: {1, 12, 0, handlePort25[port25.RequestException]()},
	151: {1, 12, 0, handlePort25[port25.DecideException]()},
	152: {1, 12, 0, handlePort25[port25.SetHomeOffice]()},
	153: {1, 12, 0, handlePort25[port25.AddComplaint]()},
	154: {1, 12, 0, handlePort25[port25.AddComment]()},
	155: {1, 12, 0, handlePort25[port25.CloseCase]()},
	156: {1, 12, 0, handlePort25[port25.RequestTest]()},
	157: {1, 12, 0, handlePort25[port25.StartTest]()},
	158: {1, 12, 0, handlePort25[port25.ReportTest]()},
	159: {1, 12, 0, handlePort25[port25.ConfirmRelay]()},
	160: {1, 12, 0, handlePort25[port25.ProcessDeadlines]()},
	161: {1, 12, 0, handlePort25[port25.RecordCoA]()},
	162: {1, 12, 0, handlePort25[port25.AuditDisconnect]()},
	163: {1, 12, 0, handlePort25[port25.SetBaseline]()},
	164: {1, 12, 0, handleNotice[SendPort25Notice]()},

	170: {1, 12, 0, handleNotice[RecordDNSCheck]()},
	171: {1, 12, accountCache, handleNoReply[RemoveWatchedDomain](removeWatchedDomain)},
	172: {1, 12, 0, onStateUntimed(findings.AdvanceScan.Apply)},
	173: {1, 12, 0, handleNoReply[findings.Decide](decideDNS)},

	180: {1, 13, accountCache | changesFrozen, handle[rulebook.Add](addRule)},
	181: {1, 13, accountCache | changesFrozen, handle[rulebook.Extend](extendRule)},
	182: {1, 13, accountCache | changesFrozen, handle[rulebook.Remove](removeRule)},
	183: {1, 13, accountCache | changesFrozen, handleNoReply[rulebook.Advance](advanceRule)},
	185: {1, 13, changesFrozen, onSpool(rulebook.HoldQueued.Apply)},
	186: {1, 13, changesFrozen, onSpool(rulebook.ReleaseSuspended.Apply)},
	187: {1, 13, 0, onStateNoReply(rulebook.CountRejections.Apply)},

	190: {1, 13, feedCache | accountsOnly, handleEvents[events.SetEnabled]()},
	191: {1, 13, feedCache | accountsOnly, handleEvents[events.AddHook]()},
	192: {1, 13, 0, handleEvents[events.RemoveHook]()},
	193: {1, 13, 0, handleEvents[events.RotateSecret]()},
	194: {1, 13, 0, handleEvents[events.ResumeHook]()},
	195: {2, 13, 0, handleEvents[events.RecordProgress]()},
	196: {2, 13, 0, handleEvents[events.RecordManualAttempt]()},
	197: {1, 13, 0, handleEvents[events.Expire]()},
	198: {1, 13, 0, handleNotice[SendWebhookNotice]()},
	199: {1, 13, feedCache, handleEvents[events.Pause]()},

	450: {1, 25, 0, handleNotice[ReportOutage]()},

	200: {1, 13, 0, handleNoReply[spool.SetLifetimes](setLifetimes)},
	201: {1, 13, 0, handle[spool.EnforceLifetimes](enforceLifetimes)},
	202: {1, 13, auditsFrozen | keepsFrozenMail, handleNoReply[AuditTrace](auditTrace)},

	211: {1, 14, 0, handleScreened((*txn).screenedRequeue)},
	212: {1, 14, 0, handleScreened((*txn).screenedRelease)},
	213: {1, 14, 0, handleScreened((*txn).screenedForward)},

	217: {1, 14, accountCache, handle[directory.ExpireDomains](expireDomains)},
	218: {1, 14, accountCache, handleNoReply[directory.PurgeDomain](purgeDomain)},
	219: {1, 14, 0, handleScreened(screenedReassign)},

	270: {1, 17, keepsFrozenMail, handle[folders.StartImport](startImport)},
	271: {1, 17, keepsFrozenMail, onSpool(folders.ImportFolder.Apply)},
	272: {1, 17, newMail | keepsFrozenMail, onSpoolWithBody(folders.ImportMessage.Apply)},
	273: {1, 17, keepsFrozenMail, onSpoolNoReply(folders.UpdateImported.Apply)},
	274: {1, 17, auditsFrozen | keepsFrozenMail, handleNoReply[folders.StartExport](startExport)},

	281: {1, 17, 0, handleNoReply[history.RecordTracedRefusals](recordTracedRefusals)},

	290: {2, 18, accountCache, handle[StartRestore](startRestore)},
	291: {2, 18, accountCache, handle[RestoreSettings](restoreSettings)},
	292: {1, 18, 0, handle[RestoreFolders](restoreFolders)},
	293: {2, 18, newMail, handleWithBody[RestoreMail](restoreMail)},
	294: {1, 18, auditsFrozen | keepsFrozenMail, handleNoReply[AuditBackup](auditBackup)},

	390: {1, 21, accountCache | moveStep, onSpoolNoReply(move.Begin.Apply)},
	391: {1, 21, accountCache | moveStep, onSpool(move.Close.Apply)},
	392: {1, 21, accountCache | moveStep, onSpoolNoReply(move.Abort.Apply)},
	393: {1, 21, accountCache | moveStep, handleNoReply[move.StartForwarding](startForwarding)},
	394: {1, 21, accountCache | moveStep, onSpoolNoReply(move.End.Apply)},
	395: {2, 21, accountCache | moveStep, onSpool(move.Reserve.Apply)},
	396: {1, 21, accountCache | moveStep, onSpool(move.Open.Apply)},
	397: {1, 21, accountCache | moveStep, onSpool(move.Cancel.Apply)},
	398: {1, 21, moveStep, onSpoolNoReply(move.Revoke.Apply)},
	399: {1, 23, accountCache | moveStep, onSpoolNoReply(move.Reconnect.Apply)},
	410: {2, 21, accountCache | moveStep, onSpoolNoReply(move.StartJob.Apply)},
	411: {1, 21, moveStep, onSpoolNoReply(move.RequestCancel.Apply)},
	412: {1, 21, moveStep, onSpoolNoReply(move.ReportProgress.Apply)},
	413: {1, 23, accountCache | moveStep, onSpoolNoReply(move.Resend.Apply)},
	414: {1, 23, moveStep, onSpoolNoReply(move.Contact.Apply)},

	400: {1, 21, moveStep | newMail, handleWithBody[records.StageBodies](stageMovedBodies)},
	401: {1, 21, accountCache | moveStep, onImport(records.Begin.Apply)},
	402: {1, 21, accountCache | moveStep | storesMail, onImport(records.Store.Apply)},
	403: {1, 21, feedCache | moveStep, handleNoReply[records.Seal](sealImport)},
	404: {1, 21, accountCache | moveStep, onImport(records.Finish.Apply)},

	416: {2, 21, moveStep, onSpoolNoReply(move.Report.Apply)},
	417: {1, 21, moveStep, onSpoolNoReply(move.DeleteCopy.Apply)},
	418: {1, 21, accountCache | moveStep, handleNoReply[move.Finish](finishMove)},
	419: {1, 24, accountCache | moveStep, onSpoolNoReply(move.OverrideForwards.Apply)},

	305: {1, 19, accountCache | accountsOnly, handleNotice[AddServer]()},
	306: {1, 19, accountCache, handleNotice[VerifyServer]()},
	307: {1, 19, accountCache, handleNotice[DecideServer]()},
	308: {1, 19, 0, onStateNoReply(registration.Withdraw.Apply)},
	309: {1, 19, accountCache, handleNoReply[registration.Remove](removeOwnServer)},

	320: {1, 19, 0, handlePort25[port25.AskQuestion]()},
	321: {1, 19, 0, handlePort25[port25.AnswerQuestion]()},
	322: {1, 19, 0, handlePort25[port25.SetReplyAddress]()},
	323: {1, 19, 0, handlePort25[port25.AddMailReply]()},
	324: {1, 19, 0, handlePort25[port25.RecordListings]()},
	325: {1, 19, 0, handlePort25[port25.CloseLine]()},
	326: {1, 19, 0, handlePort25[port25.CloseOverdueLine]()},
	327: {1, 19, 0, handlePort25[port25.ReopenLine]()},

	355: {1, 20, 0, onStateNoReply(sources.Configure.Apply)},
	356: {1, 20, 0, onStateNoReply(sources.Remove.Apply)},
	357: {1, 20, 0, onState(sources.Begin.Apply)},
	358: {1, 20, 0, onState(sources.Finish.Apply)},

	370: {1, 21, 0, onBodiesNoReply(body.SetObjectStore.Apply)},
	371: {1, 21, 0, onBodies(body.BeginPack.Apply)},
	372: {1, 21, 0, onBodiesNoReply(body.PutSummaries.Apply)},
	373: {1, 21, 0, onBodies(body.CommitPack.Apply)},
	374: {1, 21, 0, onBodiesNoReply(body.AbortPack.Apply)},
	375: {1, 21, 0, onBodiesNoReply(body.ForgetPacks.Apply)},
	376: {1, 21, 0, onBodiesNoReply(body.MarkPackDamaged.Apply)},

	440: {1, 23, 0, onStateUntimed(claims.Set.Apply)},
	441: {1, 23, 0, handleNoReply[claims.Adopt](adoptOwnership)},
	442: {1, 23, 0, onStateUntimed(claims.PutMarker.Apply)},

	460: {1, inbox.Version, 0, handleNotice[CreateInboxLinks]()},
	461: {1, inbox.Version, 0, handleNoReply[inbox.Use](useInboxLink)},
	462: {1, inbox.Version, 0, handle[inbox.Revoke](revokeInboxLinks)},

	465: {1, spool.RescanVersion, 0, handleNotice[RecordRescan]()},

	470: {1, spool.WithholdVersion, 0, handleNoReply[spool.WithholdDSN](withholdDSN)},
	471: {1, relay.SpamRunVersion, 0, handleNotice[AdvanceSpamRun]()},

	kindRecallChunks: {1, 21, 0, onBodies(body.RecallChunks.Apply)},
})

// commandSpec describes one kind of command. Its handler returns the reply for the proposer. An error that
// satisfies isCommandError is returned to the proposer and leaves the state unchanged. Any other error stops the
// node.
type commandSpec struct {
	version  uint64
	protocol int
	props    properties
	handler
}

// properties is a set of facts about a kind of command. Code that treats several kinds alike tests a property instead
// of listing them.
type properties uint16

const (
	// The in-memory cache of the state that the command may invalidate.
	accountCache properties = 1 << iota // accounts, domains, filter settings, lists, rules and signing keys
	memberCache                         // members, join tokens and revocations
	feedCache                           // whether events are published

	newMail    // submits a new message or a chunk of one, and is deferred while the node accepts no mail
	storesMail // stores messages; implied by newMail and by the reply spool.EnqueueResult
	copiesMail // may allocate IDs for copies of stored messages

	accountsOnly // changes a setting that user mailboxes lack; see refuseMailbox

	// Members of every release apply the command, so its encoding must not grow. It can be proposed at any protocol
	// version, so that an upgrade can finish and an outdated node can be removed.
	anyRelease

	// What the command may do to an account that a move has frozen. By default it may only add or change the mail that
	// is to be forwarded.
	moveStep        // may change anything: it performs the move and checks the phase itself
	changesFrozen   // may change anything: it covers many accounts
	auditsFrozen    // may also append to the audit log
	keepsFrozenMail // must not change the mail that is to be forwarded
)

// IsNewMail reports whether a payload submits a new message or a chunk of one.
func IsNewMail(payload any) bool { return commands[KindOf(payload)].props&newMail != 0 }

func (c *Command) has(p properties) bool { return commands[c.kind].props&p != 0 }

// queuesMessage reports whether a command queues one message, which may be a notice.
func (c *Command) queuesMessage() bool {
	return commands[c.kind].replyType == reflect.TypeFor[spool.EnqueueResult]()
}

// storesMail reports whether a command stores a message or a part of one.
func (c *Command) storesMail() bool { return c.has(newMail|storesMail) || c.queuesMessage() }

// handler holds the types of a command's payload and reply, and the functions that apply the command and check that
// its payload decodes.
type handler struct {
	payloadType  reflect.Type
	replyType    reflect.Type
	apply        func(tx *txn, c *Command) (any, error)
	checkPayload func(payload []byte) error
}

// kindByType maps each payload type to its command kind.
var kindByType = func() map[reflect.Type]Kind {
	byType := map[reflect.Type]Kind{}
	for kind, spec := range commands { //deterministic: a map is made of it
		byType[spec.payloadType] = kind
	}
	return byType
}()

// txn is the transaction in which one command is applied. Its methods are the operations that commands share. A
// command's handler is a function that takes a txn.
type txn struct {
	spool.Txn
	settings   *Settings
	history    history.Writer
	feeds      *events.GlobalState // nil if no events are published
	feedLogins map[mail.Login]bool // shared with Machine.feedLogins
	replay     *replayRules        // nil except in a salvage
	idBudget   int                 // see Machine.idBudget
	changes    *keyRecorder        // nil unless an account is restricted by a move
	quota      quotaState
}

// None is the reply of a command that only succeeds or fails.
type None struct{}

// isCommandError reports whether a handler's error is returned to the proposer instead of stopping the node. These
// kinds of errors depend only on the state, so every replica returns the same one.
//
// They include mail.Broken, because the bytes of a record that does not decode came from the log and are the same
// on all replicas. Damage on the local disk is different: it fails a checksum (kv.DamageError) and stops the node
// before this function is called.
func isCommandError(err error) bool {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.NotFound, mail.Exists, mail.Conflict, mail.OverQuota, mail.Limit, mail.Denied, mail.Broken:
		return true
	}
	return false
}

// Compare is the command that marks the log entry at which nodes compare their states. It changes nothing.
type Compare struct{}
