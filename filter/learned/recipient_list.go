package learned

import (
	"bytes"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A recipient list is stored in blocks: records of about a kilobyte with sorted local parts, one per line. With one
// record per address, replacing a list of 100,000 would stall every node for a third of a second. With blocks it
// takes about a thousand records.
//
// A block covers the local parts from the one in its key up to the next block's. The first block's key has an empty
// local part.

// MaxListSize is the maximum number of addresses in one domain's recipient list.
const MaxListSize = 100_000

// maxBlockBytes is the size at which a block is split. Package kv stores larger values separately from their keys,
// which costs another read.
const maxBlockBytes = 1000

func listKey(login mail.Login, domain mail.Domain, first string) []byte {
	return recordKey(login, kindList, string(domain)+"\x00"+first)
}

// findBlock returns the block whose range covers local, or nil if there is none.
func findBlock(r kv.Reader, login mail.Login, domain mail.Domain, local string) (key, value []byte, err error) {
	return r.Last(listKey(login, domain, ""), append(listKey(login, domain, local), 0))
}

func (r Reader) isListed(login mail.Login, domain mail.Domain, local string) (bool, error) {
	_, v, err := findBlock(r.R, login, domain, local)
	return bytes.Contains(v, []byte("\n"+local+"\n")), err
}

// encodeBlock encodes a block, with a line feed before and after each local part.
func encodeBlock(locals []string) []byte { return []byte("\n" + strings.Join(locals, "\n") + "\n") }

func decodeBlock(block []byte) []string {
	if len(block) < 3 {
		return nil
	}
	return strings.Split(string(block[1:len(block)-1]), "\n")
}

// writeBlocks writes sorted local parts as consecutive blocks. first is the local part in the first block's key.
func (w *writer) writeBlocks(login mail.Login, domain mail.Domain, first string, locals []string) error {
	for len(locals) > 0 {
		n, size := 0, 1
		for n < len(locals) && (n == 0 || size+len(locals[n]) < maxBlockBytes) {
			size += len(locals[n]) + 1
			n++
		}
		if err := w.tx.Set(listKey(login, domain, first), encodeBlock(locals[:n])); err != nil {
			return err
		}
		if locals = locals[n:]; len(locals) > 0 {
			first = locals[0]
		}
	}
	return nil
}

// setListed adds a local part to the list or removes it, and reports whether the list changed.
func (w *writer) setListed(login mail.Login, domain mail.Domain, local string, listed bool) (bool, error) {
	key, v, err := findBlock(w.tx, login, domain, local)
	if err != nil {
		return false, err
	}
	locals := decodeBlock(v)
	i, exists := slices.BinarySearch(locals, local)
	if exists == listed {
		return false, nil
	}
	if key == nil {
		key = listKey(login, domain, "")
	}
	first := string(key[len(listKey(login, domain, "")):])
	if !listed {
		if locals = slices.Delete(locals, i, i+1); len(locals) == 0 {
			return true, w.tx.Delete(key)
		}
		return true, w.tx.Set(key, encodeBlock(locals))
	}
	locals = slices.Insert(locals, i, local)
	half := len(locals)
	if len(v)+len(local) >= maxBlockBytes && half > 1 {
		half /= 2 // split evenly, so that a growing list does not degrade into one-address blocks
		if err := w.tx.Set(listKey(login, domain, locals[half]), encodeBlock(locals[half:])); err != nil {
			return false, err
		}
	}
	return true, w.tx.Set(listKey(login, domain, first), encodeBlock(locals[:half]))
}

// ListedRecipients returns the local parts on a domain's recipient list, in order.
func (r Reader) ListedRecipients(login mail.Login, domain mail.Domain) (locals []string, err error) {
	prefix := listKey(login, domain, "")
	for _, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		locals = append(locals, decodeBlock(v)...)
	}
	return locals, err
}
