package machine

import (
	"fmt"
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
	"bsmtpd/internal/kv"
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
// builds that know that version: see Speaks.
var commands = map[Kind]rule{
	enqueue: {1, 1, rows, does(func(m *moves, c spool.Enqueue, beside []byte) (spool.Enqueued, error) { return m.Enqueue(c, beside) })},
	2:       {1, 1, rows, does(func(m *moves, c spool.Stage, beside []byte) (spool.Staged, error) { return c.Apply(&m.Moves, beside) })},
	3:       {3, 1, rows, does(func(m *moves, c spool.Claim, _ []byte) (spool.ClaimResult, error) { return c.Apply(&m.Moves) })},
	4:       {2, 1, rows, does(func(m *moves, c spool.Settle, _ []byte) (spool.Settled, error) { return c.Apply(&m.Moves) })},
	5:       {4, 1, rows, does(func(m *moves, c spool.Finish, _ []byte) (spool.Finished, error) { return m.finish(c) })},
	6:       {1, 1, rows, does(func(m *moves, c spool.Trigger, _ []byte) (spool.Triggered, error) { return m.trigger(c) })},
	7:       {1, 1, rows, does(func(m *moves, c spool.Sweep, _ []byte) (spool.Swept, error) { return c.Apply(&m.Moves) })},
	8:       {2, 1, rows, does(func(m *moves, c spool.Expire, _ []byte) (spool.Expired, error) { return c.Apply(&m.Moves) })},
	9:       {3, 1, rows, does(func(m *moves, c spool.Act, _ []byte) (spool.Acted, error) { return m.act(c) })},
	10:      {2, 1, rows, does(func(m *moves, c spool.HoldQueue, _ []byte) (None, error) { return None{}, m.holdQueue(c) })},
	11:      {2, 1, rows, does(func(m *moves, c spool.Suspend, _ []byte) (None, error) { return None{}, m.suspend(c) })},
	12:      {1, 1, rows, does(func(m *moves, c spool.Waive, _ []byte) (None, error) { return None{}, c.Apply(&m.Moves) })},
	14:      {2, 2, rows, does(func(m *moves, c spool.Return, _ []byte) (spool.Settled, error) { return c.Apply(&m.Moves) })},
	15:      {1, 2, rows, does(func(m *moves, c spool.TakeOut, _ []byte) (spool.Acted, error) { return m.takeOut(c) })},
	16:      {1, 2, rows, does(func(m *moves, c spool.Blame, _ []byte) (None, error) { return None{}, c.Apply(&m.Moves) })},
	17:      {1, 2, rows, does(func(m *moves, c spool.Tell, beside []byte) (spool.Enqueued, error) { return m.tell(c, beside) })},
	18:      {1, 8, rows, does(func(m *moves, c spool.Release, _ []byte) (spool.Acted, error) { return m.release(c) })},
	19:      {1, 8, rows, does(func(m *moves, c spool.Elapse, _ []byte) (spool.Expired, error) { return c.Apply(&m.Moves) })},

	20: {2, 1, rows, does(func(m *moves, c directory.Event, _ []byte) (directory.Seen, error) { return m.login(c, c) })},
	21: {2, 1, accounts, does(func(m *moves, c directory.PutAccounts, _ []byte) ([]directory.Put, error) { return m.putAccounts(c) })},
	22: {2, 1, accounts, does(func(m *moves, c directory.PutDomains, _ []byte) ([]directory.Put, error) { return m.putDomains(c) })},
	23: {2, 1, accounts, does(func(m *moves, c directory.RemoveAccount, _ []byte) (None, error) { return None{}, m.removeAccount(c) })},
	24: {1, 1, accounts, does(func(m *moves, c directory.RemoveDomain, _ []byte) (None, error) { return None{}, m.removeDomain(c) })},
	25: {1, 2, rows, does(func(m *moves, c directory.Timed, _ []byte) (directory.Seen, error) { return m.login(c, c.Event) })},

	stepBack: {2, 4, members, does(func(m *moves, c StepBack, _ []byte) (SteppedBack, error) { return m.stepBack(c) })},
	compare:  {1, 2, rows, does(func(*moves, Compare, []byte) (None, error) { return None{}, nil })}, // Applied.Compare tells of it
	30:       {2, 1, rows, does(func(m *moves, c Settings, _ []byte) (None, error) { return None{}, m.putSettings(c) })},

	40: {1, 1, members, does(func(m *moves, c membership.Found, _ []byte) (None, error) { return None{}, m.found(c) })},
	41: {1, 1, members, does(func(m *moves, c membership.PutToken, _ []byte) (None, error) { return None{}, m.putToken(c) })},
	42: {1, 1, members, does(func(m *moves, c membership.DropToken, _ []byte) (None, error) { return None{}, m.dropToken(c) })},
	43: {1, 1, members, does(func(m *moves, c membership.Admit, _ []byte) (membership.Admitted, error) { return m.admit(c) })},
	44: {1, 1, members, does(func(m *moves, c membership.PutMember, _ []byte) (membership.Member, error) { return m.putMember(c) })},
	45: {1, 1, members, does(func(m *moves, c membership.RemoveMember, _ []byte) (membership.Removed, error) {
		return m.dropMember(c)
	})},
	46: {1, 3, members, does(func(m *moves, c membership.Rotate, _ []byte) (membership.Rotated, error) { return m.rotate(c) })},

	arrive: {1, 4, rows, does(func(m *moves, c Arrive, beside []byte) (spool.Enqueued, error) { return m.arrive(c, beside) })},
	51:     {2, 4, rows, does(func(m *moves, c history.Note, _ []byte) (None, error) { return None{}, m.noted(c) })},
	52:     {1, 4, rows, does(func(m *moves, c history.Expire, _ []byte) (history.Dropped, error) { return m.history.Expire(c) })},
	53:     {1, 4, rows, does(func(m *moves, c learned.Learn, _ []byte) (None, error) { return None{}, m.learn(c) })},
	54:     {1, 4, rows, does(func(m *moves, c learned.Expire, _ []byte) (int, error) { return c.Apply(m.Tx, m.Now) })},
	55:     {1, 4, accounts, does(func(m *moves, c lists.Put, _ []byte) ([]lists.Done, error) { return m.putLists(c) })},
	56:     {2, 4, accounts, does(func(m *moves, c policy.Put, _ []byte) (policy.Changed, error) { return m.putPolicy(c) })},
	57:     {1, 4, rows, does(func(m *moves, c spool.LetOut, _ []byte) (spool.Acted, error) { return m.letOut(c) })},
	58:     {1, 4, accounts, does(func(m *moves, c policy.PutKey, _ []byte) (uint32, error) { return c.Apply(m.Tx, m.Now) })},
	59:     {1, 4, accounts, does(func(m *moves, c lists.Expire, _ []byte) (lists.Expired, error) { return c.Apply(m.Tx, m.Now) })},
	60:     {1, 4, rows, does(func(m *moves, c learned.Change, _ []byte) (learned.Changed, error) { return m.changeRecipients(c) })},
	61:     {1, 4, rows, notifying[Warn]()},
	62:     {1, 4, rows, does(func(m *moves, c spool.Digest, beside []byte) (spool.Enqueued, error) { return m.digest(c, beside) })},

	carry: {1, 6, rows, does(func(m *moves, c Carry, beside []byte) (spool.Enqueued, error) { return m.carry(c, beside) })},
	71:    {1, 6, accounts, does(func(m *moves, c relay.PutServer, _ []byte) (None, error) { return None{}, m.putServer(c) })},
	72:    {1, 6, accounts, does(func(m *moves, c relay.RemoveServer, _ []byte) (None, error) { return None{}, m.removeServer(c) })},
	73:    {1, 6, rows, does(func(m *moves, c credentials.Put, _ []byte) ([]credentials.Done, error) { return m.putSecrets(c) })},
	74:    {1, 6, rows, does(func(m *moves, c credentials.Remove, _ []byte) (None, error) { return None{}, m.removeSecret(c) })},
	75:    {1, 6, rows, does(func(m *moves, c credentials.Renew, _ []byte) (None, error) { return None{}, c.Apply(m.Tx) })},
	76:    {1, 6, rows, does(func(m *moves, c relay.Testify, _ []byte) ([]relay.Change, error) { return m.testify(c) })},
	77:    {1, 6, rows, does(func(m *moves, c relay.SetStatus, _ []byte) (None, error) { return None{}, m.setStatus(c) })},
	78:    {1, 6, rows, notifying[Accuse]()},
	81:    {1, 6, rows, does(func(m *moves, c relay.PutDKIM, _ []byte) (string, error) { return m.putDKIM(c) })},
	82:    {1, 6, rows, does(func(m *moves, c relay.ChangeDKIM, _ []byte) (None, error) { return None{}, m.changeDKIM(c) })},
	83:    {1, 6, accounts, does(func(m *moves, c relay.PutForward, _ []byte) (None, error) { return None{}, m.putForward(c) })},
	84:    {1, 6, accounts, does(func(m *moves, c relay.RemoveForward, _ []byte) (None, error) { return None{}, m.removeForward(c) })},
	85:    {1, 6, accounts, does(func(m *moves, c relay.PutKey, _ []byte) (uint32, error) { return c.Apply(m.Tx, m.Now) })},
	86:    {1, 6, rows, notifying[Listed]()},
	90:    {1, 6, rows, does(func(m *moves, c spool.Ask, _ []byte) (spool.Asked, error) { return c.Apply(&m.Moves) })},
	91:    {1, 6, rows, does(func(m *moves, c spool.TakeOver, _ []byte) (spool.ClaimResult, error) { return c.Apply(&m.Moves) })},
	92:    {1, 7, rows, does(func(m *moves, c spool.Overdue, _ []byte) (int, error) { return c.Apply(&m.Moves) })},
	93:    {1, 7, rows, does(func(m *moves, c relay.Expire, _ []byte) (int, error) { return c.Apply(m.Tx, m.Now) })},
	94:    {1, 6, rows, does(func(m *moves, c Collect, beside []byte) (spool.Enqueued, error) { return m.collect(c, beside) })},
	95:    {1, 7, rows, notifying[Unpublished]()},

	96:  {1, 8, rows, does(func(m *moves, c users.Put, _ []byte) (None, error) { return None{}, m.putPerson(c) })},
	97:  {1, 8, rows, does(func(m *moves, c users.Remove, _ []byte) (None, error) { return None{}, m.removePerson(c) })},
	98:  {2, 8, rows, does(func(m *moves, c users.Enter, _ []byte) (None, error) { return None{}, m.enter(c) })},
	99:  {1, 8, rows, does(func(m *moves, c users.Leave, _ []byte) (int, error) { return m.leave(c) })},
	100: {1, 8, rows, does(func(m *moves, c users.Look, _ []byte) (None, error) { return None{}, m.look(c) })},
	101: {1, 8, rows, does(func(m *moves, c users.Try, _ []byte) (None, error) { return None{}, c.Apply(m.Tx, m.Now) })},
	102: {1, 8, rows, does(func(m *moves, c users.PutFactor, _ []byte) (None, error) { return None{}, m.putFactor(c) })},
	103: {1, 8, rows, does(func(m *moves, c users.Bring, _ []byte) (None, error) { return None{}, m.bring(c) })},
	104: {1, 8, rows, does(func(m *moves, c users.Expire, _ []byte) (int, error) { return m.expirePeople(c) })},
	105: {2, 8, rows, notifying[Invite]()},
	110: {1, 8, rows, does(func(m *moves, c users.Open, _ []byte) (None, error) { return None{}, m.open(c) })},

	115: {1, 8, rows, does(func(m *moves, c membership.BackedUp, _ []byte) (None, error) { return None{}, m.backedUp(c) })},
	118: {1, 8, accounts, notifying[Order]()},
	119: {1, 8, rows, does(func(m *moves, c users.PutPasskey, _ []byte) (None, error) { return None{}, m.putPasskey(c) })},
	120: {1, 8, rows, does(func(m *moves, c users.RemovePasskey, _ []byte) (None, error) { return None{}, m.removePasskey(c) })},

	122: {1, 8, rows, does(func(m *moves, c directory.Announce, _ []byte) (None, error) { return None{}, c.Apply(m.Tx, m.Now) })},
	123: {1, 8, rows, does(func(m *moves, c Inform, beside []byte) (spool.Enqueued, error) { return m.inform(c, beside) })},
	124: {1, 8, rows, does(func(m *moves, c directory.Withdraw, _ []byte) (None, error) { return None{}, c.Apply(m.Tx, m.Now) })},
	125: {1, 8, rows, does(func(m *moves, c directory.ExpireAnnounced, _ []byte) (int, error) { return c.Apply(m.Tx, m.Now) })},

	126: {1, 9, rows, does(func(m *moves, c SendOn, _ []byte) (spool.Enqueued, error) { return m.sendOn(c) })},

	130: {1, 11, rows, does(func(m *moves, c folders.Sort, _ []byte) (bool, error) { return m.sort(c) })},
	131: {1, 11, rows, does(func(m *moves, c folders.Restored, _ []byte) (None, error) { return None{}, c.Apply(&m.Moves) })},
	132: {1, 11, rows, does(func(m *moves, c folders.Arrange, _ []byte) (None, error) { return None{}, c.Apply(&m.Moves) })},
	133: {1, 11, rows, does(func(m *moves, c folders.Flag, _ []byte) (None, error) { return None{}, c.Apply(&m.Moves) })},
	134: {2, 11, rows, does(func(m *moves, c folders.Delete, _ []byte) (folders.Done, error) { return c.Apply(&m.Moves) })},
	135: {1, 11, rows, does(func(m *moves, c folders.Transfer, _ []byte) (folders.Done, error) { return m.transfer(c) })},
	136: {1, 11, rows, does(func(m *moves, c folders.Append, beside []byte) (folders.UID, error) { return c.Apply(&m.Moves, beside) })},
	137: {1, 11, rows, does(func(m *moves, c folders.Borrow, _ []byte) (folders.Borrowed, error) { return m.borrow(c) })},
	138: {1, 11, rows, does(func(m *moves, c folders.Renew, _ []byte) (folders.Borrowed, error) { return c.Apply(&m.Moves) })},
	139: {2, 11, rows, does(func(m *moves, c folders.Return, _ []byte) (int, error) { return c.Apply(&m.Moves) })},

	140: {1, 12, accounts, does(func(m *moves, c catalog.Set, _ []byte) (None, error) { return None{}, m.setMirror(c) })},
	141: {1, 12, rows, does(func(m *moves, c Mirrored, beside []byte) (spool.Enqueued, error) { return m.mirrored(c, beside) })},
	142: {1, 12, rows, does(func(m *moves, c catalog.Keep, _ []byte) (None, error) { return None{}, c.Apply(&m.Moves) })},
	143: {1, 12, rows, does(func(m *moves, c catalog.Try, _ []byte) (None, error) { return None{}, c.Apply(m.Tx, m.Now) })},
	144: {1, 12, rows, does(func(m *moves, c catalog.Report, _ []byte) (None, error) { return None{}, m.reportSending(c) })},
	145: {1, 12, rows, does(func(m *moves, c Resend, beside []byte) (spool.Enqueued, error) { return m.resend(c, beside) })},
	146: {1, 12, rows, does(func(m *moves, c catalog.Confirm, _ []byte) (None, error) { return None{}, c.Apply(m.Tx) })},
	147: {1, 12, rows, does(func(m *moves, c catalog.Expire, _ []byte) (int, error) { return m.expireCopies(c) })},

	150: {1, 12, rows, accessing[port25.Request]()},
	151: {1, 12, rows, accessing[port25.Decide]()},
	152: {1, 12, rows, accessing[port25.SetHome]()},
	153: {1, 12, rows, accessing[port25.Complain]()},
	154: {1, 12, rows, accessing[port25.Write]()},
	155: {1, 12, rows, accessing[port25.Conclude]()},
	156: {1, 12, rows, accessing[port25.Ask]()},
	157: {1, 12, rows, accessing[port25.Begin]()},
	158: {1, 12, rows, accessing[port25.Report]()},
	159: {1, 12, rows, accessing[port25.Prove]()},
	160: {1, 12, rows, accessing[port25.Elapse]()},
	161: {1, 12, rows, accessing[port25.Pushed]()},
	162: {1, 12, rows, accessing[port25.Disconnect]()},
	163: {1, 12, rows, accessing[port25.Accept]()},
	164: {1, 12, rows, notifying[Notify]()},

	170: {1, 12, rows, notifying[Looked]()},
	171: {1, 12, accounts, does(func(m *moves, c RemoveWatched, _ []byte) (None, error) { return None{}, m.removeWatched(c) })},
	172: {1, 12, rows, does(func(m *moves, c findings.Advance, _ []byte) (None, error) { return None{}, c.Apply(m.Tx) })},
	173: {1, 12, rows, does(func(m *moves, c findings.Decide, _ []byte) (None, error) { return None{}, m.decideDNS(c) })},

	180: {1, 13, accounts, does(func(m *moves, c rulebook.Add, _ []byte) (rulebook.Rule, error) { return m.addRule(c) })},
	181: {1, 13, accounts, does(func(m *moves, c rulebook.Extend, _ []byte) (rulebook.Rule, error) { return m.extendRule(c) })},
	182: {1, 13, accounts, does(func(m *moves, c rulebook.Remove, _ []byte) (rulebook.Rule, error) { return m.removeRule(c) })},
	183: {1, 13, accounts, does(func(m *moves, c rulebook.Advance, _ []byte) (None, error) { return None{}, m.advanceRule(c) })},
	184: {1, 13, rows, does(func(m *moves, c Ruled, beside []byte) (spool.Enqueued, error) { return m.ruled(c, beside) })},
	185: {1, 13, rows, does(func(m *moves, c rulebook.Catch, _ []byte) (spool.Acted, error) { return c.Apply(&m.Moves) })},
	186: {1, 13, rows, does(func(m *moves, c rulebook.Free, _ []byte) (spool.Acted, error) { return c.Apply(&m.Moves) })},
	187: {1, 13, rows, does(func(m *moves, c rulebook.Count, _ []byte) (None, error) { return None{}, c.Apply(m.Tx, m.Now) })},

	190: {1, 13, feeds, feeding[events.Switch]()},
	191: {1, 13, feeds, feeding[events.Add]()},
	192: {1, 13, rows, feeding[events.Remove]()},
	193: {1, 13, rows, feeding[events.Rotate]()},
	194: {1, 13, rows, feeding[events.Resume]()},
	195: {1, 13, rows, feeding[events.Report]()},
	196: {1, 13, rows, feeding[events.Tried]()},
	197: {1, 13, rows, feeding[events.Expire]()},
	198: {1, 13, rows, notifying[HookEnded]()},
	199: {1, 13, feeds, feeding[events.Pause]()},

	200: {1, 13, rows, does(func(m *moves, c spool.SetAges, _ []byte) (None, error) { return None{}, m.setAges(c) })},
	201: {1, 13, rows, does(func(m *moves, c spool.Age, _ []byte) (spool.Aged, error) { return m.age(c) })},
	202: {1, 13, rows, does(func(m *moves, c Traced, _ []byte) (None, error) { return None{}, m.traced(c) })},

	210: {1, 14, rows, screened((*moves).screenedIntake)},
	211: {1, 14, rows, screened((*moves).screenedRequeue)},
	212: {1, 14, rows, screened((*moves).screenedLetOut)},
	213: {1, 14, rows, screened((*moves).screenedSendOn)},
	214: {1, 14, rows, screened((*moves).screenedResend)},
	215: {1, 14, rows, screened((*moves).screenedEnqueue)},

	217: {1, 14, accounts, does(func(m *moves, _ directory.ExpireDomains, _ []byte) (int, error) { return m.expireDomains() })},
	218: {1, 14, accounts, does(func(m *moves, c directory.PurgeDomain, _ []byte) (None, error) { return None{}, m.purgeDomain(c) })},
	219: {1, 14, rows, screened((*moves).screenedReassign)},

	230: {1, 14, rows, screened((*moves).requeue)},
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
type moves struct {
	spool.Moves
	settings *Settings
	history  history.Writer
	feeds    *events.All         // nil: no events are written
	fed      map[mail.Login]bool // the machine's
	replay   *replayRules        // nil except in a salvage
}

// None is the reply of a command that only succeeds or fails.
type None struct{}

func does[C, R any](apply func(*moves, C, []byte) (R, error)) deed {
	return deed{
		fields: reflect.TypeFor[C](),
		reply:  reflect.TypeFor[R](),
		apply: func(m *moves, c *Command) (any, error) {
			var fields C
			if err := kv.Decode(c.fields, &fields); err != nil {
				return nil, fmt.Errorf("command kind %d: %w", c.kind, err) // not an answer: the log is damaged, or newer
			}
			return apply(m, fields, c.beside)
		},
		read: func(fields []byte) error { return kv.Decode(fields, new(C)) },
	}
}

// isAnswer reports whether an error of a rule is meant for whoever proposed the
// command. The kinds are those that depend on rows alone, so every replica
// answers alike. Broken is one of them: the bytes of a row that does not decode
// came from the log, and are the same everywhere. Bytes that this disk alone lost
// fail their checksum (kv.Damage) and stop the node before this is asked.
func isAnswer(err error) bool {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.NotFound, mail.Exists, mail.Conflict, mail.OverQuota, mail.Limit, mail.Denied, mail.Broken:
		return true
	}
	return false
}

// Compare is the command at whose entry nodes compare their rows. It changes nothing.
type Compare struct{}
