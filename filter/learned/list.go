package learned

import (
	"bytes"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A customer's list of recipients stands in blocks: rows of a kilobyte with local parts in
// order, each on a line of its own. A row for each address would make a list of 100,000 a
// command that all nodes stop at for a third of a second; so it takes a thousand rows.
//
// A block has the local parts from the one in its key up to the next block; the first has an
// empty one there.

// MaxList is how many addresses a customer may list for one domain.
const MaxList = 100_000

// blockBytes is the size at which a block is cut in two. Larger values are kept apart from
// their rows (package kv), and cost another read.
const blockBytes = 1000

func listKey(login mail.Login, domain mail.Domain, first string) []byte {
	return keyOf(login, listRow, string(domain)+"\x00"+first)
}

// block finds where a local part stands, or would; nil: there is no such block.
func block(r kv.Reader, login mail.Login, domain mail.Domain, local string) (key, value []byte, err error) {
	return r.Last(listKey(login, domain, ""), append(listKey(login, domain, local), 0))
}

func (r Reader) listed(login mail.Login, domain mail.Domain, local string) (bool, error) {
	_, v, err := block(r.R, login, domain, local)
	return bytes.Contains(v, []byte("\n"+local+"\n")), err
}

// pack makes a block: a line feed stands on both sides of each local part.
func pack(locals []string) []byte { return []byte("\n" + strings.Join(locals, "\n") + "\n") }

func unpack(block []byte) []string {
	if len(block) < 3 {
		return nil
	}
	return strings.Split(string(block[1:len(block)-1]), "\n")
}

// setBlocks writes local parts in order, from a block's key on.
func (b *book) setBlocks(login mail.Login, domain mail.Domain, first string, locals []string) error {
	for len(locals) > 0 {
		n, size := 0, 1
		for n < len(locals) && (n == 0 || size+len(locals[n]) < blockBytes) {
			size += len(locals[n]) + 1
			n++
		}
		if err := b.tx.Set(listKey(login, domain, first), pack(locals[:n])); err != nil {
			return err
		}
		if locals = locals[n:]; len(locals) > 0 {
			first = locals[0]
		}
	}
	return nil
}

// list adds a local part to the list, or takes it out; false: it was so already.
func (b *book) list(login mail.Login, domain mail.Domain, local string, in bool) (bool, error) {
	key, v, err := block(b.tx, login, domain, local)
	if err != nil {
		return false, err
	}
	locals := unpack(v)
	i, there := slices.BinarySearch(locals, local)
	if there == in {
		return false, nil
	}
	if key == nil {
		key = listKey(login, domain, "")
	}
	first := string(key[len(listKey(login, domain, "")):])
	if !in {
		if locals = slices.Delete(locals, i, i+1); len(locals) == 0 {
			return true, b.tx.Delete(key)
		}
		return true, b.tx.Set(key, pack(locals))
	}
	locals = slices.Insert(locals, i, local)
	half := len(locals)
	if len(v)+len(local) >= blockBytes && half > 1 {
		half /= 2 // both have room then, and lists that grow do not end as rows of one address
		if err := b.tx.Set(listKey(login, domain, locals[half]), pack(locals[half:])); err != nil {
			return false, err
		}
	}
	return true, b.tx.Set(listKey(login, domain, first), pack(locals[:half]))
}

// ListedRecipients returns the local parts on a domain's recipient list, in order.
func (r Reader) ListedRecipients(login mail.Login, domain mail.Domain) (locals []string, err error) {
	prefix := listKey(login, domain, "")
	for _, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		locals = append(locals, unpack(v)...)
	}
	return locals, err
}
