package machine

import (
	"reflect"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/move"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/move/records"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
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
	kindEnqueue         Kind = 1
	kindDowngrade       Kind = 26
	kindCompare         Kind = 27
	kindRecallChunks    Kind = 377
	kindEnqueueFiltered Kind = 50
	kindEnqueueRelayed  Kind = 70

	kindEnqueueForwarded Kind = 415
)

// commands is the table of all commands, by kind. See CONTRIBUTING.md for how to add one. No command has ever been
// removed, so any number missing here is free.
//
// The columns are:
//   - the newest version of the payload that this build supports;
//   - the protocol version that the command requires (see ProtocolVersion), which a versionedPayload may raise;
//   - the cache that the command invalidates;
//   - the handler, built with an adapter (see adapters.go).
var commands = map[Kind]commandSpec{
	kindEnqueue: {1, 1, noCache, handleWithBody[spool.Enqueue]((*txn).Enqueue)},
	2:           {1, 1, noCache, onSpoolWithBody(spool.Stage.Apply)},
	3:           {3, 1, noCache, onSpool(spool.Claim.Apply)},
	4:           {2, 1, noCache, onSpool(spool.Settle.Apply)},
	5:           {4, 1, noCache, handle[spool.Finish](applyFinish)},
	6:           {1, 1, noCache, handle[spool.Trigger](applyTrigger)},
	7:           {1, 1, noCache, onSpool(spool.Sweep.Apply)},
	8:           {2, 1, noCache, onSpool(spool.Expire.Apply)},
	9:           {3, 1, noCache, handle[spool.Act](applyAct)},
	10:          {2, 1, noCache, handleNoReply[spool.HoldQueue](holdQueue)},
	11:          {2, 1, noCache, handleNoReply[spool.Suspend](applySuspend)},
	12:          {1, 1, noCache, onSpoolNoReply(spool.DiscardDSN.Apply)},
	14:          {2, 2, noCache, onSpool(spool.SettleWithTrash.Apply)},
	15:          {1, 2, noCache, handle[spool.ActWithTrash](actWithTrash)},
	16:          {1, 2, noCache, onSpoolNoReply(spool.SetProblem.Apply)},
	17:          {1, 2, noCache, handleWithBody[spool.NotifyProblems](notifyProblems)},
	18:          {1, 8, noCache, handle[spool.Release](applyRelease)},
	19:          {1, 8, noCache, onSpool(spool.ExpireWithGrace.Apply)},

	20: {2, 1, noCache, handle[directory.Event](applyLogin)},
	21: {2, 1, accountCache, handle[directory.PutAccounts](putAccounts)},
	22: {2, 1, accountCache, handle[directory.PutDomains](putDomains)},
	23: {2, 1, accountCache, handleNoReply[directory.RemoveAccount](removeAccount)},
	24: {1, 1, accountCache, handleNoReply[directory.RemoveDomain](removeDomain)},
	25: {1, 2, noCache, handle[directory.TimedEvent](applyTimedLogin)},

	kindDowngrade: {2, 4, memberCache, handle[Downgrade](applyDowngrade)},
	kindCompare:   {1, 2, noCache, handleNoReply(func(*txn, Compare) error { return nil })}, // sets ApplyResult.Compare
	30:            {2, 1, noCache, handleNoReply[Settings](putSettings)},

	40: {1, 1, memberCache, handleNoReply[membership.InitCluster](initCluster)},
	41: {1, 1, memberCache, handleNoReply[membership.PutToken](putToken)},
	42: {1, 1, memberCache, handleNoReply[membership.RevokeToken](revokeToken)},
	43: {1, 1, memberCache, handle[membership.Admit](applyAdmit)},
	44: {1, 1, memberCache, handle[membership.PutMember](putMember)},
	45: {1, 1, memberCache, handle[membership.RemoveMember](removeMemberWithGrace)},
	46: {1, 3, memberCache, handle[membership.RotateCA](rotateCA)},

	kindEnqueueFiltered: {1, 4, noCache, handleWithBody[EnqueueFiltered]((*txn).applyEnqueueFiltered)},
	51:                  {2, 4, noCache, handleNoReply[history.RecordRefusals](recordRefusals)},
	52:                  {1, 4, noCache, handle[history.Expire](expireHistory)},
	53:                  {1, 4, noCache, handleNoReply[learned.Learn](applyLearn)},
	54:                  {1, 4, noCache, onState(learned.Expire.Apply)},
	55:                  {1, 4, accountCache, handle[lists.Put](putLists)},
	56:                  {2, 4, accountCache, handle[policy.Put](putPolicy)},
	57:                  {1, 4, noCache, handle[spool.ReleaseQuarantine](releaseQuarantine)},
	58:                  {1, 4, accountCache, onState(policy.PutKey.Apply)},
	59:                  {1, 4, accountCache, onState(lists.Expire.Apply)},
	60:                  {1, 4, noCache, handle[learned.ChangeRecipients](changeRecipients)},
	350:                 {1, 20, noCache, handleNoReply[learned.LearnSenders](learnSenders)},
	61:                  {1, 4, noCache, handleNotice[SendQuotaWarning]()},
	62:                  {1, 4, noCache, handleWithBody[spool.Digest](applyDigest)},

	kindEnqueueRelayed: {1, 6, noCache, handleWithBody[EnqueueRelayed]((*txn).enqueueRelayed)},
	71:                 {1, 6, accountCache, handleNoReply[relay.PutServer](putServer)},
	72:                 {1, 6, accountCache, handleNoReply[relay.RemoveServer](removeServer)},
	73:                 {1, 6, noCache, handle[credentials.Put](putSecrets)},
	74:                 {1, 6, noCache, handleNoReply[credentials.Remove](removeSecret)},
	75:                 {1, 6, noCache, onStateUntimed(credentials.Renew.Apply)},
	76:                 {1, 6, noCache, handle[relay.RecordAbuse](recordAbuse)},
	77:                 {1, 6, noCache, handleNoReply[relay.SetStatus](setServerStatus)},
	78:                 {1, 6, noCache, handleNotice[SendAbuseNotice]()},
	300:                {1, 19, noCache, handle[relay.RecordFailures](recordFailures)},
	301:                {1, 19, noCache, handleNotice[SendBurstAlarm]()},
	360:                {1, 20, noCache, handle[relay.RecordComplaint](recordComplaint)},
	81:                 {2, 6, noCache, handle[relay.PutDKIM](putDKIM)},
	82:                 {1, 6, noCache, handleNoReply[relay.ChangeDKIM](changeDKIM)},
	83:                 {1, 6, accountCache, handleNoReply[relay.PutForward](putForward)},
	84:                 {1, 6, accountCache, handleNoReply[relay.RemoveForward](removeForward)},
	85:                 {1, 6, accountCache, onState(relay.PutSRSKey.Apply)},
	86:                 {1, 6, noCache, handleNotice[RecordListings]()},
	90:                 {1, 6, noCache, onSpool(spool.RequestDelivery.Apply)},
	91:                 {1, 6, noCache, onSpool(spool.TakeOver.Apply)},
	92:                 {1, 7, noCache, onSpool(spool.WarnDelayed.Apply)},
	93:                 {1, 7, noCache, onState(relay.Expire.Apply)},
	94:                 {1, 6, noCache, handleWithBody[EnqueuePickup]((*txn).enqueuePickup)},
	95:                 {1, 7, noCache, handleNotice[RecordSPFStatus]()},

	96:  {1, 8, noCache, handleNoReply[users.Put](putUser)},
	97:  {1, 8, noCache, handleNoReply[users.Remove](removeUser)},
	98:  {2, 8, noCache, handleNoReply[users.StartSession](startSession)},
	99:  {1, 8, noCache, handle[users.EndSessions](endSessions)},
	100: {1, 8, noCache, handleNoReply[users.ViewAccount](viewAccount)},
	101: {1, 8, noCache, onStateNoReply(users.CountTOTPAttempt.Apply)},
	102: {1, 8, noCache, handleNoReply[users.PutTOTP](putTOTP)},
	103: {1, 8, noCache, handleNoReply[users.AssignPartner](assignPartner)},
	104: {1, 8, noCache, handle[users.Expire](expireSessions)},
	105: {2, 8, noCache, handleNotice[SendLoginLink]()},
	110: {1, 8, noCache, handleNoReply[users.ViewMessage](viewMessage)},

	115: {1, 8, noCache, handleNoReply[membership.RecordBackup](recordBackup)},
	118: {1, 8, accountCache, handleNotice[PlaceOrder]()},
	119: {1, 8, noCache, handleNoReply[users.PutPasskey](putPasskey)},
	120: {1, 8, noCache, handleNoReply[users.RemovePasskey](removePasskey)},

	122: {1, 8, noCache, onStateNoReply(directory.Announce.Apply)},
	123: {1, 8, noCache, handleWithBody[SendAnnouncement](sendAnnouncement)},
	124: {1, 8, noCache, onStateNoReply(directory.WithdrawAnnouncement.Apply)},
	125: {1, 8, noCache, onState(directory.ExpireAnnouncements.Apply)},

	126: {1, 9, noCache, handle[ForwardQuarantined]((*txn).forwardQuarantined)},

	130: {1, 11, noCache, handle[folders.Index](indexFolders)},
	131: {1, 11, noCache, onSpoolNoReply(folders.SetCluster.Apply)},
	132: {1, 11, noCache, onSpoolNoReply(folders.Manage.Apply)},
	133: {2, 11, noCache, onSpoolNoReply(folders.StoreFlags.Apply)},
	134: {2, 11, noCache, onSpool(folders.Delete.Apply)},
	135: {2, 11, noCache, handle[folders.Transfer](applyTransfer)},
	136: {1, 11, noCache, onSpoolWithBody(folders.Append.Apply)},
	137: {1, 11, noCache, handle[folders.AcquireLease](acquireLease)},
	138: {1, 11, noCache, onSpool(folders.RenewLease.Apply)},
	139: {2, 11, noCache, onSpool(folders.ReleaseLease.Apply)},

	140: {1, 12, accountCache, handleNoReply[catalog.Configure](configureMirror)},
	141: {1, 12, noCache, handleWithBody[EnqueueMirrored]((*txn).enqueueMirrored)},
	142: {1, 12, noCache, onSpoolNoReply(catalog.StoreCopies.Apply)},
	143: {1, 12, noCache, onStateNoReply(catalog.CountPasswordAttempt.Apply)},
	144: {1, 12, noCache, handleNoReply[catalog.ReportResend](reportResend)},
	145: {1, 12, noCache, handleWithBody[Resend]((*txn).resend)},
	146: {1, 12, noCache, onStateUntimed(catalog.ConfirmDestroyed.Apply)},
	147: {1, 12, noCache, handle[catalog.Expire](expireMirrorCopies)},
	425: {1, 22, noCache, handleScreened((*txn).screenedEnqueueWithCopies)},

	150: {1, 12, noCache, handlePort25[port25.RequestException]()},
	151: {1, 12, noCache, handlePort25[port25.DecideException]()},
	152: {1, 12, noCache, handlePort25[port25.SetHomeOffice]()},
	153: {1, 12, noCache, handlePort25[port25.AddComplaint]()},
	154: {1, 12, noCache, handlePort25[port25.AddComment]()},
	155: {1, 12, noCache, handlePort25[port25.CloseCase]()},
	156: {1, 12, noCache, handlePort25[port25.RequestTest]()},
	157: {1, 12, noCache, handlePort25[port25.StartTest]()},
	158: {1, 12, noCache, handlePort25[port25.ReportTest]()},
	159: {1, 12, noCache, handlePort25[port25.ConfirmRelay]()},
	160: {1, 12, noCache, handlePort25[port25.ProcessDeadlines]()},
	161: {1, 12, noCache, handlePort25[port25.RecordCoA]()},
	162: {1, 12, noCache, handlePort25[port25.AuditDisconnect]()},
	163: {1, 12, noCache, handlePort25[port25.SetBaseline]()},
	164: {1, 12, noCache, handleNotice[SendPort25Notice]()},

	170: {1, 12, noCache, handleNotice[RecordDNSCheck]()},
	171: {1, 12, accountCache, handleNoReply[RemoveWatchedDomain](removeWatchedDomain)},
	172: {1, 12, noCache, onStateUntimed(findings.AdvanceScan.Apply)},
	173: {1, 12, noCache, handleNoReply[findings.Decide](decideDNS)},

	180: {1, 13, accountCache, handle[rulebook.Add](addRule)},
	181: {1, 13, accountCache, handle[rulebook.Extend](extendRule)},
	182: {1, 13, accountCache, handle[rulebook.Remove](removeRule)},
	183: {1, 13, accountCache, handleNoReply[rulebook.Advance](advanceRule)},
	184: {1, 13, noCache, handleWithBody[EnqueueWithRules]((*txn).enqueueWithRules)},
	185: {1, 13, noCache, onSpool(rulebook.HoldQueued.Apply)},
	186: {1, 13, noCache, onSpool(rulebook.ReleaseSuspended.Apply)},
	187: {1, 13, noCache, onStateNoReply(rulebook.CountRejections.Apply)},

	190: {1, 13, feedCache, handleEvents[events.SetEnabled]()},
	191: {1, 13, feedCache, handleEvents[events.AddHook]()},
	192: {1, 13, noCache, handleEvents[events.RemoveHook]()},
	193: {1, 13, noCache, handleEvents[events.RotateSecret]()},
	194: {1, 13, noCache, handleEvents[events.ResumeHook]()},
	195: {1, 13, noCache, handleEvents[events.RecordProgress]()},
	196: {1, 13, noCache, handleEvents[events.RecordManualAttempt]()},
	197: {1, 13, noCache, handleEvents[events.Expire]()},
	198: {1, 13, noCache, handleNotice[SendWebhookNotice]()},
	199: {1, 13, feedCache, handleEvents[events.Pause]()},

	200: {1, 13, noCache, handleNoReply[spool.SetLifetimes](setLifetimes)},
	201: {1, 13, noCache, handle[spool.EnforceLifetimes](enforceLifetimes)},
	202: {1, 13, noCache, handleNoReply[AuditTrace](auditTrace)},

	210: {1, 14, noCache, handleScreened((*txn).screenedEnqueueMirrored)},
	211: {1, 14, noCache, handleScreened((*txn).screenedRequeue)},
	212: {1, 14, noCache, handleScreened((*txn).screenedRelease)},
	213: {1, 14, noCache, handleScreened((*txn).screenedForward)},
	214: {1, 14, noCache, handleScreened((*txn).screenedResend)},
	215: {1, 14, noCache, handleScreened((*txn).screenedEnqueue)},

	217: {1, 14, accountCache, handle[directory.ExpireDomains](expireDomains)},
	218: {1, 14, accountCache, handleNoReply[directory.PurgeDomain](purgeDomain)},
	219: {1, 14, noCache, handleScreened(screenedReassign)},

	230: {1, 14, noCache, handleScreened(requeue)},

	270: {1, 17, noCache, handle[folders.StartImport](startImport)},
	271: {1, 17, noCache, onSpool(folders.ImportFolder.Apply)},
	272: {1, 17, noCache, onSpoolWithBody(folders.ImportMessage.Apply)},
	273: {1, 17, noCache, onSpoolNoReply(folders.UpdateImported.Apply)},
	274: {1, 17, noCache, handleNoReply[folders.StartExport](startExport)},

	280: {1, 17, noCache, handleScreened((*txn).screenedEnqueueTraced)},
	281: {1, 17, noCache, handleNoReply[history.RecordTracedRefusals](recordTracedRefusals)},

	290: {1, 18, accountCache, handle[StartRestore](startRestore)},
	291: {2, 18, accountCache, handle[RestoreSettings](restoreSettings)},
	292: {1, 18, noCache, handle[RestoreFolders](restoreFolders)},
	293: {1, 18, noCache, handleWithBody[RestoreMail](restoreMail)},
	294: {1, 18, noCache, handleNoReply[AuditBackup](auditBackup)},

	390: {1, 21, accountCache, onSpoolNoReply(move.Begin.Apply)},
	391: {1, 21, accountCache, onSpool(move.Close.Apply)},
	392: {1, 21, accountCache, onSpoolNoReply(move.Abort.Apply)},
	393: {1, 21, accountCache, onSpoolNoReply(move.StartForwarding.Apply)},
	394: {1, 21, accountCache, onSpoolNoReply(move.End.Apply)},
	395: {1, 21, accountCache, onSpool(move.Reserve.Apply)},
	396: {1, 21, accountCache, onSpool(move.Open.Apply)},
	397: {1, 21, accountCache, onSpool(move.Cancel.Apply)},
	398: {1, 21, noCache, onSpoolNoReply(move.Revoke.Apply)},
	410: {1, 21, accountCache, onSpoolNoReply(move.StartJob.Apply)},
	411: {1, 21, noCache, onSpoolNoReply(move.RequestCancel.Apply)},
	412: {1, 21, noCache, onSpoolNoReply(move.ReportProgress.Apply)},

	400: {1, 21, noCache, handleWithBody[records.StageBodies](stageMovedBodies)},
	401: {1, 21, accountCache, onImport(records.Begin.Apply)},
	402: {1, 21, accountCache, onImport(records.Store.Apply)},
	403: {1, 21, feedCache, handleNoReply[records.Seal](sealImport)},
	404: {1, 21, accountCache, onImport(records.Finish.Apply)},

	kindEnqueueForwarded: {1, 21, noCache, handleScreened((*txn).screenedEnqueueForwarded)},
	416:                  {1, 21, noCache, onSpoolNoReply(move.Report.Apply)},
	417:                  {1, 21, noCache, onSpoolNoReply(move.DeleteCopy.Apply)},
	418:                  {1, 21, accountCache, handleNoReply[move.Finish](finishMove)},

	305: {1, 19, accountCache, handleNotice[AddServer]()},
	306: {1, 19, accountCache, handleNotice[VerifyServer]()},
	307: {1, 19, accountCache, handleNotice[DecideServer]()},
	308: {1, 19, noCache, onStateNoReply(registration.Withdraw.Apply)},
	309: {1, 19, accountCache, handleNoReply[registration.Remove](removeOwnServer)},

	320: {1, 19, noCache, handlePort25[port25.AskQuestion]()},
	321: {1, 19, noCache, handlePort25[port25.AnswerQuestion]()},
	322: {1, 19, noCache, handlePort25[port25.SetReplyAddress]()},
	323: {1, 19, noCache, handlePort25[port25.AddMailReply]()},
	324: {1, 19, noCache, handlePort25[port25.RecordListings]()},
	325: {1, 19, noCache, handlePort25[port25.CloseLine]()},
	326: {1, 19, noCache, handlePort25[port25.CloseOverdueLine]()},
	327: {1, 19, noCache, handlePort25[port25.ReopenLine]()},

	355: {1, 20, noCache, onStateNoReply(sources.Configure.Apply)},
	356: {1, 20, noCache, onStateNoReply(sources.Remove.Apply)},
	357: {1, 20, noCache, onState(sources.Begin.Apply)},
	358: {1, 20, noCache, onState(sources.Finish.Apply)},

	370: {1, 21, noCache, onBodiesNoReply(body.SetObjectStore.Apply)},
	371: {1, 21, noCache, onBodies(body.BeginPack.Apply)},
	372: {1, 21, noCache, onBodiesNoReply(body.PutSummaries.Apply)},
	373: {1, 21, noCache, onBodies(body.CommitPack.Apply)},
	374: {1, 21, noCache, onBodiesNoReply(body.AbortPack.Apply)},
	375: {1, 21, noCache, onBodiesNoReply(body.ForgetPacks.Apply)},
	376: {1, 21, noCache, onBodiesNoReply(body.MarkPackDamaged.Apply)},

	kindRecallChunks: {1, 21, noCache, onBodies(body.RecallChunks.Apply)},
}

// commandSpec describes one kind of command. Its handler returns the reply for the proposer. An error that
// satisfies isCommandError is returned to the proposer and leaves the state unchanged. Any other error stops the
// node.
type commandSpec struct {
	version     uint64
	protocol    int
	invalidates cacheKind
	handler
}

// cacheKind identifies the in-memory cache of the state that a command may invalidate.
type cacheKind uint8

const (
	noCache      cacheKind = iota // no cache is affected
	accountCache                  // accounts, domains, filter settings, lists, rules and signing keys
	memberCache                   // members, join tokens and revocations
	feedCache                     // whether events are published
)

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
