package imap

import (
	"strings"

	"github.com/emersion/go-imap/v2"

	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// This file has what SORT and THREAD (RFC 5256) share. go-imap supports neither, so it gets the command as a SEARCH,
// and backend.Search passes the matches to an ordering.

// maxOrderingBytes limits the memory of all running SORT and THREAD commands on a node. One may use half of it.
const maxOrderingBytes = 256 << 20

// ordering arranges the matches of a search.
type ordering interface {
	// add records the current candidate, and returns an estimate of the bytes that this takes. Calls are in
	// ascending order of number, which is the UID or sequence number.
	add(q *search, number uint32) (bytes int)

	// encode appends the untagged response to a command, without the line ending.
	encode(out *encoder, c *command, o *imap.SearchOptions)
}

// asSearch splits a SORT or THREAD command into a SEARCH command and the ordering of its result. It returns any other
// command unchanged, with a nil ordering.
func (c command) asSearch() (_ command, order ordering, err error) {
	verb := strings.TrimPrefix(c.verb, "UID ")
	var options, rest string
	switch verb {
	case "SORT":
		if rest = c.args; strings.HasPrefix(strings.ToUpper(rest), " RETURN (") { // RFC 5267 section 3
			end := strings.IndexByte(rest, ')') + 1
			options, rest = rest[:end], rest[end:]
		}
		list, after, closed := strings.Cut(rest, ") ")
		list, opened := strings.CutPrefix(list, " (")
		if rest = after; !opened || !closed {
			return c, nil, bad("expected sort criteria, a charset and search keys, such as SORT (DATE) UTF-8 ALL")
		}
		order, err = newSorter(list, options != "")
	case "THREAD":
		var algorithm string
		algorithm, rest, _ = strings.Cut(strings.TrimPrefix(c.args, " "), " ")
		order, err = newThreader(algorithm)
	default:
		return c, nil, nil
	}
	if err == nil && !strings.Contains(rest, " ") {
		err = bad("%s needs a charset and search keys, such as UTF-8 ALL", verb)
	}
	return command{tag: c.tag, verb: strings.TrimSuffix(c.verb, verb) + "SEARCH", args: options + " CHARSET " + rest}, order, err
}

// sendOrdered answers a SORT or THREAD command. It returns even an OK response as an error, because go-imap would
// otherwise add a SEARCH response.
func (q *search) sendOrdered(o *imap.SearchOptions) error {
	out, err := q.encodeOrdered(o)
	if err != nil {
		return q.toIMAPError(err)
	}
	q.Write(out.raw("\r\n").buf)
	q.sendUpdates(q.byUID) // RFC 5256 section 3 allows EXPUNGE responses only for the UID commands
	return &imap.Error{Type: imap.StatusResponseTypeOK, Text: q.cmd.verb + " completed"}
}

// encodeOrdered builds the untagged response, and releases the ordering before a slow client can hold on to it.
func (q *search) encodeOrdered(o *imap.SearchOptions) (*encoder, error) {
	var used int64
	defer func() {
		q.ordering = nil
		q.protocol.orderingBytes.Add(-used)
	}()
	err := q.eachMatch(func(number uint32) error {
		n := int64(q.ordering.add(q, number))
		used += n
		switch total, err := q.protocol.orderingBytes.Add(n), q.current.err; {
		case used > maxOrderingBytes/2:
			return mail.Fail(mail.Limit, "too many messages to sort; narrow the search, for example by date")
		case total > maxOrderingBytes:
			return no(imap.ResponseCodeUnavailable, "the server is sorting too many messages; try again in a minute")
		case isUnreadable(err) || body.IsRemoteError(err):
			return nil // the message is listed as if it had no header
		default:
			return err
		}
	})
	if err != nil {
		return nil, err
	}
	out := &encoder{}
	q.ordering.encode(out, &q.cmd, o)
	return out, nil
}
