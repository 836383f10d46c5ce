// Package record declares the kinds of records in the state store. Each state package lists its kinds in
// record_kinds.go. Account removal, moves, restores and damage handling are derived from these lists.
//
// The constructors [OfAccount], [OfCluster] and [OfNode] have a parameter for each decision that applies to their
// owner, so a declaration cannot omit one.
package record

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Kind is the declaration of one kind of record. It must not change after package initialization.
type Kind struct {
	Prefix string // the start of each key

	// Layout is the rest of a key: literal text, and fields such as <domain>. A field of fixed size may give its
	// bytes, as in <id:8>. Numbers are big-endian, and ^ marks an inverted one. If the layout starts with an
	// OwnerField, the records of an account are found by key; that field ends with the key or at a separator.
	Layout string

	Name  string // a plural noun for operators; related kinds may share it
	Owner Owner
	Since int // the protocol version that introduced the kind

	Removal Removal // zero unless the owner is an account, as are Move and Restore
	Move    Move
	Restore Restore
	Damage  Damage
}

// OfAccount declares a kind whose records belong to accounts, or are an index of such records.
func OfAccount(prefix, layout, name string, since int, removal Removal, move Move, restore Restore, damage Damage) *Kind {
	return &Kind{Prefix: prefix, Layout: layout, Name: name, Owner: Account, Since: since,
		Removal: removal, Move: move, Restore: restore, Damage: damage}
}

// OfCluster declares a replicated kind whose records belong to no account.
func OfCluster(prefix, layout, name string, since int, damage Damage) *Kind {
	return &Kind{Prefix: prefix, Layout: layout, Name: name, Owner: Cluster, Since: since, Damage: damage}
}

// OfNode declares a kind that is not replicated.
func OfNode(prefix, layout, name string, since int, damage Damage) *Kind {
	return &Kind{Prefix: prefix, Layout: layout, Name: name, Owner: Node, Since: since, Damage: damage}
}

// OwnerField is a field at the start of a layout that identifies an account.
type OwnerField string

// The owner fields. A login ends at a NUL or a slash, and the others end at a NUL.
const (
	Login     OwnerField = "<login>"
	Queue     OwnerField = "<queue>"     // a spool.QueueName
	Principal OwnerField = "<principal>" // a users.Principal
)

// OwnerField returns the owner field of the layout, or "" if it starts with none, and the rest of the layout.
func (k *Kind) OwnerField() (field OwnerField, rest string) {
	for _, field := range [...]OwnerField{Login, Queue, Principal} {
		if rest, ok := strings.CutPrefix(k.Layout, string(field)); ok {
			return field, rest
		}
	}
	return "", k.Layout
}

// Infix returns the literal text that follows the owner field: a separator, and the tag of a kind that shares its
// prefix with others.
func (k *Kind) Infix() string {
	_, rest := k.OwnerField()
	infix, _, _ := strings.Cut(rest, "<")
	return infix
}

// FixedBytes returns the length of a part of a layout that consists of fields of fixed size, or else 0.
func FixedBytes(fields string) (total int) {
	for field := range strings.SplitAfterSeq(fields, ">") {
		_, size, _ := strings.Cut(strings.TrimSuffix(field, ">"), ":")
		n, _ := strconv.Atoi(size)
		if field != "" && (n == 0 || field[0] != '<') {
			return 0
		}
		total += n
	}
	return total
}

// KeysOf returns the range of the records whose owner field has the given value.
func (k *Kind) KeysOf(owner string) kv.Range {
	if infix := k.Infix(); infix != "" {
		return kv.Prefix(k.Prefix + owner + infix)
	}
	return kv.Range{From: []byte(k.Prefix + owner), To: []byte(k.Prefix + owner + "\x00")}
}

// Matches reports whether a key is of this kind. It compares the key with the layout up to the first field other
// than the owner field.
func (k *Kind) Matches(key []byte) bool {
	if len(key) < len(k.Prefix) || string(key[:len(k.Prefix)]) != k.Prefix {
		return false
	}
	key = key[len(k.Prefix):]
	field, rest := k.OwnerField()
	if field != "" {
		separators := "\x00"
		if field == Login {
			separators = "\x00/"
		}
		if end := bytes.IndexAny(key, separators); end >= 0 {
			key = key[end:]
		} else {
			key = nil
		}
	}
	literal, _, hasFields := strings.Cut(rest, "<")
	return string(key) == literal || hasFields && bytes.HasPrefix(key, []byte(literal))
}

// Check returns an error if the declaration lacks a decision, or if the derived code cannot carry one out.
func (k *Kind) Check() error {
	field, rest := k.OwnerField()
	ofAccount, infix := k.Owner == Account, k.Infix()
	problem := ""
	switch {
	case k.Prefix == "" || k.Name == "" || k.Owner == 0 || k.Since < 1:
		problem = "needs a prefix, a name, an owner and a protocol version"
	case k.Damage.Action == 0:
		problem = "needs a decision for damage"
	case ofAccount != (k.Removal != 0) || ofAccount != (k.Move != 0) || ofAccount != (k.Restore != 0):
		problem = "needs decisions for removal, move and restore if, and only if, it belongs to an account"
	case field != "" && (!ofAccount || rest != "" && rest[0] != 0 && (rest[0] != '/' || field != Login)):
		problem = "has an owner field, so it must belong to an account, and a separator must end that field"
	case k.Removal == Deleted && field == "":
		problem = "is Deleted by key, so its layout must start with an owner field"
	case k.Move.IsFrozen() && (field != Login && field != Queue || len(infix) > 1 || strings.IndexByte(k.Prefix, '/') != len(k.Prefix)-1):
		problem = "is frozen, so its prefix must end at its first slash, and be followed by a login or queue without a tag"
	default:
		return nil
	}
	return fmt.Errorf("record kind %q %s", k.Prefix+k.Layout, problem)
}

// Kinds is a list of declarations.
type Kinds []*Kind

// Find returns the kind of a key, or nil if no declaration covers it. The longest prefix wins.
func (ks Kinds) Find(key []byte) (found *Kind) {
	for _, k := range ks {
		if k.Matches(key) && (found == nil || len(k.Prefix) > len(found.Prefix)) {
			found = k
		}
	}
	return found
}

// CheckKeys returns an error for the first key in a store that no declaration covers.
func (ks Kinds) CheckKeys(r kv.Reader) (err error) {
	var last *Kind
	for key := range r.Scan([]byte{0}, []byte{0xff}, &err) {
		if last != nil && last.Matches(key) {
			continue
		}
		if last = ks.Find(key); last == nil {
			return fmt.Errorf("no record kind covers the key %q; declare one in the package's record_kinds.go", key)
		}
	}
	return err
}

// DeleteAccount deletes the records of an account in those kinds that are Deleted and start with a login.
func (ks Kinds) DeleteAccount(tx kv.Tx, login mail.Login) (err error) {
	for _, k := range ks {
		if field, _ := k.OwnerField(); k.Removal == Deleted && field == Login {
			err = errors.Join(err, kv.DeleteAll(tx, k.KeysOf(string(login))))
		}
	}
	return err
}
