package machine

import (
	"reflect"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// Kind numbers a command. A number is never used again for another meaning; a
// node that meets an unknown one stops rather than diverge.
type Kind uint64

// Kinds that are asked for by name.
const (
	enqueue  Kind = 1
	stepBack Kind = 26
	compare  Kind = 27
	arrive   Kind = 50
	carry    Kind = 70
)

// commands is all that can be done, by number. To add one see CONTRIBUTING.md. No command was
// ever taken out: a number that is missing here is free.
//
// Version is the newest one of the fields that this build knows, and level that of
// builds that know that version: see Speaks. The adapters in the last column are in adapters.go.
var commands = map[Kind]rule{
	enqueue: {1, 1, rows, handleWithBody[spool.Enqueue]((*moves).Enqueue)},
	2:       {1, 1, rows, onSpoolWithBody(spool.Stage.Apply)},
	3:       {3, 1, rows, onSpool(spool.Claim.Apply)},
	4:       {2, 1, rows, onSpool(spool.Settle.Apply)},
	5:       {4, 1, rows, handle[spool.Finish](applyFinish)},
	6:       {1, 1, rows, handle[spool.Trigger](applyTrigger)},
	7:       {1, 1, rows, onSpool(spool.Sweep.Apply)},
	8:       {2, 1, rows, onSpool(spool.Expire.Apply)},
	9:       {3, 1, rows, handle[spool.Act](applyAct)},
	10:      {2, 1, rows, handleNoReply[spool.HoldQueue](holdQueue)},
	11:      {2, 1, rows, handleNoReply[spool.Suspend](applySuspend)},
	12:      {1, 1, rows, onSpoolNoReply(spool.DiscardDSN.Apply)},
	14:      {2, 2, rows, onSpool(spool.SettleWithTrash.Apply)},
	15:      {1, 2, rows, handle[spool.ActWithTrash](takeOut)},
	16:      {1, 2, rows, onSpoolNoReply(spool.SetProblem.Apply)},
	17:      {1, 2, rows, handleWithBody[spool.NotifyProblems](applyTell)},
	18:      {1, 8, rows, handle[spool.Release](applyRelease)},
	19:      {1, 8, rows, onSpool(spool.ExpireWithGrace.Apply)},

	20: {2, 1, rows, handle[directory.Event](applyLogin)},
	21: {2, 1, accounts, handle[directory.PutAccounts](putAccounts)},
	22: {2, 1, accounts, handle[directory.PutDomains](putDomains)},
	23: {2, 1, accounts, handleNoReply[directory.RemoveAccount](removeAccount)},
	24: {1, 1, accounts, handleNoReply[directory.RemoveDomain](removeDomain)},
	25: {1, 2, rows, handle[directory.TimedEvent](applyTimedLogin)},

	stepBack: {2, 4, members, handle[StepBack](applyStepBack)},
	compare:  {1, 2, rows, handleNoReply(func(*moves, Compare) error { return nil })}, // Applied.Compare tells of it
	30:       {2, 1, rows, handleNoReply[Settings](putSettings)},

	40: {1, 1, members, handleNoReply[membership.Found](applyFound)},
	41: {1, 1, members, handleNoReply[membership.PutToken](putToken)},
	42: {1, 1, members, handleNoReply[membership.DropToken](dropToken)},
	43: {1, 1, members, handle[membership.Admit](applyAdmit)},
	44: {1, 1, members, handle[membership.PutMember](putMember)},
	45: {1, 1, members, handle[membership.RemoveMember](dropMember)},
	46: {1, 3, members, handle[membership.Rotate](applyRotate)},

	arrive: {1, 4, rows, handleWithBody[Arrive]((*moves).arrive)},
	51:     {2, 4, rows, handleNoReply[history.RecordRefusals](recordHistory)},
	52:     {1, 4, rows, handle[history.Expire](expireHistory)},
	53:     {1, 4, rows, handleNoReply[learned.Learn](applyLearn)},
	54:     {1, 4, rows, onState(learned.Expire.Apply)},
	55:     {1, 4, accounts, handle[lists.Put](putLists)},
	56:     {2, 4, accounts, handle[policy.Put](putPolicy)},
	57:     {1, 4, rows, handle[spool.ReleaseQuarantine](letOut)},
	58:     {1, 4, accounts, onState(policy.PutKey.Apply)},
	59:     {1, 4, accounts, onState(lists.Expire.Apply)},
	60:     {1, 4, rows, handle[learned.Change](changeRecipients)},
	61:     {1, 4, rows, notifying[Warn]()},
	62:     {1, 4, rows, handleWithBody[spool.Digest](applyDigest)},

	carry: {1, 6, rows, handleWithBody[Carry]((*moves).carry)},
	71:    {1, 6, accounts, handleNoReply[relay.PutServer](putServer)},
	72:    {1, 6, accounts, handleNoReply[relay.RemoveServer](removeServer)},
	73:    {1, 6, rows, handle[credentials.Put](putSecrets)},
	74:    {1, 6, rows, handleNoReply[credentials.Remove](removeSecret)},
	75:    {1, 6, rows, onStateUntimed(credentials.Renew.Apply)},
	76:    {1, 6, rows, handle[relay.RecordAbuse](applyTestify)},
	77:    {1, 6, rows, handleNoReply[relay.SetStatus](setStatus)},
	78:    {1, 6, rows, notifying[Accuse]()},
	81:    {1, 6, rows, handle[relay.PutDKIM](putDKIM)},
	82:    {1, 6, rows, handleNoReply[relay.ChangeDKIM](changeDKIM)},
	83:    {1, 6, accounts, handleNoReply[relay.PutForward](putForward)},
	84:    {1, 6, accounts, handleNoReply[relay.RemoveForward](removeForward)},
	85:    {1, 6, accounts, onState(relay.PutKey.Apply)},
	86:    {1, 6, rows, notifying[Listed]()},
	90:    {1, 6, rows, onSpool(spool.RequestDelivery.Apply)},
	91:    {1, 6, rows, onSpool(spool.TakeOver.Apply)},
	92:    {1, 7, rows, onSpool(spool.WarnDelayed.Apply)},
	93:    {1, 7, rows, onState(relay.Expire.Apply)},
	94:    {1, 6, rows, handleWithBody[Collect]((*moves).collect)},
	95:    {1, 7, rows, notifying[Unpublished]()},

	96:  {1, 8, rows, handleNoReply[users.Put](putPerson)},
	97:  {1, 8, rows, handleNoReply[users.Remove](removePerson)},
	98:  {2, 8, rows, handleNoReply[users.StartSession](applyEnter)},
	99:  {1, 8, rows, handle[users.EndSessions](applyLeave)},
	100: {1, 8, rows, handleNoReply[users.ViewAccount](applyLook)},
	101: {1, 8, rows, onStateNoReply(users.CountTOTPAttempt.Apply)},
	102: {1, 8, rows, handleNoReply[users.PutTOTP](putFactor)},
	103: {1, 8, rows, handleNoReply[users.AssignPartner](applyBring)},
	104: {1, 8, rows, handle[users.Expire](expirePeople)},
	105: {2, 8, rows, notifying[Invite]()},
	110: {1, 8, rows, handleNoReply[users.ViewMessage](applyOpen)},

	115: {1, 8, rows, handleNoReply[membership.BackedUp](backedUp)},
	118: {1, 8, accounts, notifying[Order]()},
	119: {1, 8, rows, handleNoReply[users.PutPasskey](putPasskey)},
	120: {1, 8, rows, handleNoReply[users.RemovePasskey](removePasskey)},

	122: {1, 8, rows, onStateNoReply(directory.Announce.Apply)},
	123: {1, 8, rows, handleWithBody[Inform](applyInform)},
	124: {1, 8, rows, onStateNoReply(directory.WithdrawAnnouncement.Apply)},
	125: {1, 8, rows, onState(directory.ExpireAnnouncements.Apply)},

	126: {1, 9, rows, handle[SendOn]((*moves).sendOn)},

	130: {1, 11, rows, handle[folders.Index](applySort)},
	131: {1, 11, rows, onSpoolNoReply(folders.SetCluster.Apply)},
	132: {1, 11, rows, onSpoolNoReply(folders.Manage.Apply)},
	133: {1, 11, rows, onSpoolNoReply(folders.StoreFlags.Apply)},
	134: {2, 11, rows, onSpool(folders.Delete.Apply)},
	135: {1, 11, rows, handle[folders.Transfer](applyTransfer)},
	136: {1, 11, rows, onSpoolWithBody(folders.Append.Apply)},
	137: {1, 11, rows, handle[folders.AcquireLease](applyBorrow)},
	138: {1, 11, rows, onSpool(folders.RenewLease.Apply)},
	139: {2, 11, rows, onSpool(folders.ReleaseLease.Apply)},

	140: {1, 12, accounts, handleNoReply[catalog.Configure](setMirror)},
	141: {1, 12, rows, handleWithBody[Mirrored]((*moves).mirrored)},
	142: {1, 12, rows, onSpoolNoReply(catalog.StoreCopies.Apply)},
	143: {1, 12, rows, onStateNoReply(catalog.CountPasswordAttempt.Apply)},
	144: {1, 12, rows, handleNoReply[catalog.ReportResend](reportSending)},
	145: {1, 12, rows, handleWithBody[Resend]((*moves).resend)},
	146: {1, 12, rows, onStateUntimed(catalog.ConfirmDestroyed.Apply)},
	147: {1, 12, rows, handle[catalog.Expire](expireCopies)},

	150: {1, 12, rows, accessing[port25.RequestException]()},
	151: {1, 12, rows, accessing[port25.DecideException]()},
	152: {1, 12, rows, accessing[port25.SetHomeOffice]()},
	153: {1, 12, rows, accessing[port25.AddComplaint]()},
	154: {1, 12, rows, accessing[port25.AddComment]()},
	155: {1, 12, rows, accessing[port25.CloseCase]()},
	156: {1, 12, rows, accessing[port25.RequestTest]()},
	157: {1, 12, rows, accessing[port25.StartTest]()},
	158: {1, 12, rows, accessing[port25.ReportTest]()},
	159: {1, 12, rows, accessing[port25.ConfirmRelay]()},
	160: {1, 12, rows, accessing[port25.ProcessDeadlines]()},
	161: {1, 12, rows, accessing[port25.RecordCoA]()},
	162: {1, 12, rows, accessing[port25.AuditDisconnect]()},
	163: {1, 12, rows, accessing[port25.SetBaseline]()},
	164: {1, 12, rows, notifying[Notify]()},

	170: {1, 12, rows, notifying[Looked]()},
	171: {1, 12, accounts, handleNoReply[RemoveWatched](removeWatched)},
	172: {1, 12, rows, onStateUntimed(findings.AdvanceScan.Apply)},
	173: {1, 12, rows, handleNoReply[findings.Decide](decideDNS)},

	180: {1, 13, accounts, handle[rulebook.Add](addRule)},
	181: {1, 13, accounts, handle[rulebook.Extend](extendRule)},
	182: {1, 13, accounts, handle[rulebook.Remove](removeRule)},
	183: {1, 13, accounts, handleNoReply[rulebook.Advance](advanceRule)},
	184: {1, 13, rows, handleWithBody[Ruled]((*moves).ruled)},
	185: {1, 13, rows, onSpool(rulebook.Catch.Apply)},
	186: {1, 13, rows, onSpool(rulebook.Free.Apply)},
	187: {1, 13, rows, onStateNoReply(rulebook.Count.Apply)},

	190: {1, 13, feeds, feeding[events.SetEnabled]()},
	191: {1, 13, feeds, feeding[events.AddHook]()},
	192: {1, 13, rows, feeding[events.RemoveHook]()},
	193: {1, 13, rows, feeding[events.RotateSecret]()},
	194: {1, 13, rows, feeding[events.ResumeHook]()},
	195: {1, 13, rows, feeding[events.RecordProgress]()},
	196: {1, 13, rows, feeding[events.RecordManualAttempt]()},
	197: {1, 13, rows, feeding[events.Expire]()},
	198: {1, 13, rows, notifying[HookEnded]()},
	199: {1, 13, feeds, feeding[events.Pause]()},

	200: {1, 13, rows, handleNoReply[spool.SetLifetimes](setAges)},
	201: {1, 13, rows, handle[spool.EnforceLifetimes](applyAge)},
	202: {1, 13, rows, handleNoReply[Traced](applyTraced)},

	210: {1, 14, rows, screened((*moves).screenedIntake)},
	211: {1, 14, rows, screened((*moves).screenedRequeue)},
	212: {1, 14, rows, screened((*moves).screenedLetOut)},
	213: {1, 14, rows, screened((*moves).screenedSendOn)},
	214: {1, 14, rows, screened((*moves).screenedResend)},
	215: {1, 14, rows, screened((*moves).screenedEnqueue)},

	217: {1, 14, accounts, handle[directory.ExpireDomains](expireDomains)},
	218: {1, 14, accounts, handleNoReply[directory.PurgeDomain](purgeDomain)},
	219: {1, 14, rows, screened(screenedReassign)},

	230: {1, 14, rows, screened(requeue)},
}

// rule is what a kind of command does. It returns the reply that the proposer gets. An
// error that isAnswer is the proposer's, and leaves no trace in the rows; any other stops
// the node.
type rule struct {
	version uint64
	level   int
	changes subject
	deed
}

// subject is what a command may change of what nodes keep in memory, beside the rows.
type subject uint8

const (
	rows     subject = iota // nothing of it
	accounts                // a look-up may find another account or domain, other wishes or lists of theirs, other rules, or another key that signs
	members                 // there may be other members, tokens or revocations
	feeds                   // events may be written where none were
)

// deed is what a command does, and whether it can be read at all.
type deed struct {
	fields reflect.Type
	reply  reflect.Type
	apply  func(m *moves, c *Command) (any, error)
	read   func(fields []byte) error
}

// kinds is commands by the type of their fields.
var kinds = func() map[reflect.Type]Kind {
	all := map[reflect.Type]Kind{}
	for kind, r := range commands { //deterministic: a map is made of it
		all[r.fields] = kind
	}
	return all
}()

// moves is the room in which one command is applied.
// Its methods are the operations that commands share; a command's handler is a function that takes it.
type moves struct {
	spool.Txn
	settings *Settings
	history  history.Writer
	feeds    *events.GlobalState // nil: no events are written
	fed      map[mail.Login]bool // the machine's
	replay   *replayRules        // nil except in a salvage
}

// None is the reply of a command that only succeeds or fails.
type None struct{}

// isAnswer reports whether an error of a rule is meant for whoever proposed the
// command. The kinds are those that depend on rows alone, so every replica
// answers alike. Broken is one of them: the bytes of a row that does not decode
// came from the log, and are the same everywhere. Bytes that this disk alone lost
// fail their checksum (kv.DamageError) and stop the node before this is asked.
func isAnswer(err error) bool {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.NotFound, mail.Exists, mail.Conflict, mail.OverQuota, mail.Limit, mail.Denied, mail.Broken:
		return true
	}
	return false
}

// Compare is the command at whose entry nodes compare their rows. It changes nothing.
type Compare struct{}
