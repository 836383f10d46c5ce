package records

import (
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// errSkip omits a record from an export.
var errSkip = errors.New("the record does not move")

// Exporter reads the records of one account and its user mailboxes at the source.
//
// It needs no snapshot. The counters and history of a closed account may change, but no other record depends on
// those. Its settings do not change, and its mail only if an operator rule holds or releases it, which Each detects.
type Exporter struct {
	Contents  Contents            // what Each has visited
	RuleHolds map[rulebook.ID]int // the number of visited messages that each rule holds

	account             // the element of all that is being read
	all       []account // the account, followed by its mailboxes
	dir       directory.Reader
	signer    *policy.Signer
	ids       []mail.ID // sorted; an ID's number in the export is its index plus 1
	auditBase uint64    // see exportAudit
	version   []int64   // the mailVersion at the start
}

// NewExporter numbers the message IDs of an account. It returns mail.NotFound if there is no such account, and
// mail.Broken if one of its records is damaged.
func NewExporter(dir directory.Reader, login mail.Login, now mail.Time) (*Exporter, error) {
	r := dir.R
	logins, err := dir.LoginsOf(login)
	if err != nil {
		return nil, err
	}
	x := &Exporter{dir: dir, RuleHolds: map[rulebook.ID]int{}}
	for i, member := range logins {
		switch a, err := dir.Account(member); {
		case err != nil:
			return nil, err
		case a == nil && i == 0:
			return nil, mail.Failf(mail.NotFound, "there is no account %s", login)
		case a != nil && a.Customer() == login: // a mailbox may be purged during a dry run
			x.all = append(x.all, account{r: r, login: member, owner: a.Owner, created: a.Created, now: now})
		case i == 0:
			return nil, dir.CheckMovable(login)
		}
	}
	if x.signer, err = (policy.Reader{R: r}).Signer(); err != nil {
		return nil, err
	}
	if x.version, err = x.mailVersion(); err != nil {
		return nil, err
	}
	return x, x.collectIDs()
}

// mailVersion returns numbers that differ after any of the queues or folders have changed.
func (x *Exporter) mailVersion() (version []int64, err error) {
	for _, a := range x.all {
		for _, name := range move.Queues(a.login) {
			q, _, err := spool.Reader{R: a.r}.Queue(name)
			if err != nil {
				return nil, err
			}
			version = append(version, q.Messages, q.Bytes, q.Held)
		}
		all, err := folders.Reader{R: a.r}.Folders(a.login)
		if err != nil {
			return nil, err
		}
		for _, f := range all {
			version = append(version, int64(f.ChangeSeq))
		}
	}
	return version, nil
}

func (x *Exporter) collectIDs() error {
	distinct := 0
	compact := func() error {
		slices.Sort(x.ids)
		x.ids = slices.Compact(x.ids)
		if distinct = len(x.ids); distinct > MaxIDs {
			return mail.Failf(mail.Limit, "account %s has more than %d messages and history entries; delete mail, or shorten the history retention", x.all[0].login, MaxIDs)
		}
		return nil
	}
	collect := func(id mail.ID) mail.ID {
		if id != 0 {
			x.ids = append(x.ids, id)
		}
		return id
	}
	table := slices.DeleteFunc(kinds(), func(k kind) bool { return k.mapIDs == nil })
	for _, a := range x.all {
		for _, k := range table {
			err := a.each(&k, func(rec *Record) error {
				if !k.allows(rec.Name) {
					return nil
				}
				if err := k.mapIDs(rec, collect); err != nil && err != errSkip {
					return err
				}
				if len(x.ids) < 2*distinct+pageRecords {
					return nil
				}
				return compact()
			})
			if err != nil {
				return err
			}
		}
	}
	return compact()
}

// IDs returns the number of message IDs that the destination must reserve.
func (x *Exporter) IDs() int64 { return int64(len(x.ids)) }

func (x *Exporter) hasID(id mail.ID) bool {
	_, found := slices.BinarySearch(x.ids, id)
	return found
}

// Each calls visit for each record that moves, in the order that Store requires. visit may block, and may keep the
// record. Each returns mail.Conflict if the mail has changed since NewExporter, unless it is a dry run.
func (x *Exporter) Each(dryRun bool, visit func(Record) error) error {
	table := slices.DeleteFunc(kinds(), func(k kind) bool { return k.stays })
	for _, x.account = range x.all {
		if err := x.eachOfLogin(table, dryRun, visit); err != nil {
			return err
		}
	}
	version, err := x.mailVersion()
	if err == nil && !dryRun && !slices.Equal(version, x.version) {
		err = mail.Failf(mail.Conflict, "the mail of account %s changed during its export", x.all[0].login)
	}
	return err
}

// eachOfLogin is the part of Each for x.account.
func (x *Exporter) eachOfLogin(table []kind, dryRun bool, visit func(Record) error) (err error) {
	if x.auditBase, err = lastMovedAudit(x.r, x.login); err == nil && x.owner != "" {
		err = visit(Record{Kind: mailboxKind, Name: []byte(x.login)})
	}
	if err != nil {
		return err
	}
	for _, k := range table {
		err := x.each(&k, func(rec *Record) error {
			switch err := x.convert(&k, rec, dryRun); {
			case err == errSkip:
				return nil
			case err != nil:
				return err
			case rec.Size() > MaxRecordBytes:
				return mail.Failf(mail.Limit, "record %.80q of account %s is too large to move: %s", k.key(x.login, rec.Name), x.login, mail.Size(rec.Size()))
			}
			return visit(*rec)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// convert turns a stored record into its exported form.
func (x *Exporter) convert(k *kind, rec *Record, dryRun bool) error {
	if !k.allows(rec.Name) {
		return mail.Failf(mail.Broken, "the key %.80q is damaged", k.key(x.login, rec.Name))
	}
	if k.export != nil {
		if err := k.export(x, rec); err != nil {
			return err
		}
	}
	if k.mapIDs == nil || dryRun {
		return nil
	}
	var unknown mail.ID
	err := k.mapIDs(rec, func(id mail.ID) mail.ID {
		i, found := slices.BinarySearch(x.ids, id)
		if !found {
			unknown = max(unknown, id)
			return 0
		}
		return mail.ID(i + 1)
	})
	if err == nil && unknown != 0 {
		return mail.Failf(mail.Conflict, "message %s was added to account %s during its export", unknown, x.login)
	}
	return err
}

// Body identifies a message body at the source.
type Body struct {
	ID   spool.BodyID `cbor:"1,keyasint" json:"id,string"`
	Size int64        `cbor:"2,keyasint" json:"size"`
}

// Bodies returns up to limit of the bodies that the mail of an account and its user mailboxes refers to. A body is
// listed once for each reference. cursor is empty or the previous result of next, which is empty after the last page.
func (r Reader) Bodies(login mail.Login, cursor string, limit int) (bodies []Body, next string, err error) {
	table := slices.DeleteFunc(kinds(), func(k kind) bool { return k.body == nil })
	position, mailbox, _ := strings.Cut(cursor, "/")
	number, name, _ := strings.Cut(position, "-")
	first, _ := strconv.Atoi(number)
	from, err := hex.DecodeString(name)
	if err != nil || first < 0 || limit < 1 {
		return nil, "", mail.Failf(mail.Invalid, "invalid cursor %.80q or limit %d", cursor, limit)
	}
	logins, err := directory.Reader{R: r.R}.LoginsOf(login)
	if err != nil {
		return nil, "", err
	}
	if mailbox != "" {
		n, found := slices.BinarySearch(logins[1:], mail.Login(mailbox))
		if logins = logins[1+n:]; !found { // it has been purged
			first, from = 0, nil
		}
	}
	for _, member := range logins {
		a := account{r: r.R, login: member}
		for i := first; i < len(table); {
			if len(bodies) >= limit {
				if next = strconv.Itoa(i) + "-" + hex.EncodeToString(from); member != login {
					next += "/" + string(member)
				}
				return bodies, next, nil
			}
			page, more, err := a.page(&table[i], from, limit-len(bodies))
			if err != nil {
				return nil, "", err
			}
			for _, rec := range page {
				b, err := table[i].body(&rec)
				if err != nil {
					return nil, "", err
				}
				bodies, from = append(bodies, b), nameAfter(rec.Name)
			}
			if !more {
				i, from = i+1, nil
			}
		}
		first = 0
	}
	return bodies, "", nil
}
