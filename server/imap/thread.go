package imap

import (
	"cmp"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"
)

// The THREAD algorithms. RFC 5256 section 3 defines the first two, and the steps that the comments below refer to.
const (
	threadOrderedSubject = "ORDEREDSUBJECT"
	threadReferences     = "REFERENCES"

	// threadRefs is Dovecot's variant of REFERENCES, which Roundcube prefers. It ignores subjects, and orders threads
	// by their latest message.
	threadRefs = "REFS"
)

// Limits of THREAD.
const (
	maxReferences   = 100 // IDs used from a References field: the first and the most recent ones
	threadNodeBytes = 160 // estimated memory for a threadNode without its ID and subject

	// maxLoopCheckDepth limits the ancestors that are visited for one link. Otherwise, crafted references would take
	// quadratic time.
	maxLoopCheckDepth = 1000
)

// threader is the ordering of THREAD.
type threader struct {
	algorithm string
	messages  []*threadNode
	byID      map[string]*threadNode
	bytes     int
}

// threadNode is a message in a thread, or a dummy for a message that is only referred to.
type threadNode struct {
	number    uint32 // 0 for a dummy
	isReply   bool   // according to the subject
	wasParent bool   // it may have descendants
	date      int64
	subject   string

	parent   *threadNode   // used while messages are added
	children []*threadNode // used afterward
}

func (n *threadNode) isDummy() bool { return n.number == 0 }

// first returns the message that represents n in comparisons.
func (n *threadNode) first() *threadNode {
	if n.isDummy() {
		return n.children[0]
	}
	return n
}

func sortByDate(nodes []*threadNode) {
	slices.SortFunc(nodes, func(a, b *threadNode) int {
		a, b = a.first(), b.first()
		return cmp.Or(cmp.Compare(a.date, b.date), cmp.Compare(a.number, b.number))
	})
}

// setParent links n to parent, unless it already has one or that might create a loop.
func (n *threadNode) setParent(parent *threadNode) {
	if parent == nil || parent == n || n.parent != nil {
		return
	}
	for p, depth := parent, 0; n.wasParent && p != nil; p, depth = p.parent, depth+1 {
		if p == n || depth == maxLoopCheckDepth {
			return
		}
	}
	n.parent, parent.wasParent = parent, true
}

func newThreader(algorithm string) (ordering, error) {
	switch algorithm = strings.ToUpper(algorithm); algorithm {
	case threadOrderedSubject, threadReferences, threadRefs:
		return &threader{algorithm: algorithm, byID: map[string]*threadNode{}}, nil
	}
	return nil, bad("unknown threading algorithm %.40q; use ORDEREDSUBJECT, REFERENCES or REFS", algorithm)
}

func (t *threader) add(q *search, number uint32) (bytes int) {
	before := t.bytes
	t.addMessage(number, q.sentDate(), q.field)
	return t.bytes - before
}

// addMessage records a message and links it to its ancestors (step 1). field returns its header fields by name.
func (t *threader) addMessage(number uint32, date int64, field func(string) string) {
	var own, references []string
	if t.algorithm != threadOrderedSubject {
		own, references = messageIDs(field("message-id")), referencesOf(field)
	}
	var n, parent *threadNode
	if len(own) > 0 {
		n = t.node(own[0])
	}
	if n == nil || !n.isDummy() { // a repeated ID belongs to its first message
		n, t.bytes = &threadNode{}, t.bytes+threadNodeBytes
	}
	if n.number, n.date = number, date; t.algorithm != threadRefs {
		n.subject, n.isReply = baseSubject(field("subject"))
	}
	for _, id := range references {
		ancestor := t.node(id)
		ancestor.setParent(parent)
		parent = ancestor
	}
	n.parent = nil // its own references take precedence over those of other messages
	n.setParent(parent)
	t.messages, t.bytes = append(t.messages, n), t.bytes+len(n.subject)
}

// referencesOf returns the IDs of a message's ancestors, oldest first.
func referencesOf(field func(string) string) []string {
	if ids := messageIDs(field("references")); len(ids) > 0 {
		return slices.Delete(ids, 1, 1+max(len(ids)-maxReferences, 0))
	}
	ids := messageIDs(field("in-reply-to"))
	return ids[:min(len(ids), 1)]
}

// node returns the node with a message ID. It creates a dummy if there is none.
func (t *threader) node(id string) *threadNode {
	n := t.byID[id]
	if n == nil {
		n = &threadNode{}
		t.byID[strings.Clone(id)], t.bytes = n, t.bytes+threadNodeBytes+len(id)
	}
	return n
}

// prunedParent returns the closest ancestor that is a message or a root, or nil. It shortens the chain of dummies that
// leads there, so that no chain is followed twice.
func (n *threadNode) prunedParent() *threadNode {
	found := n.parent
	for found != nil && found.isDummy() && found.parent != nil {
		found = found.parent
	}
	for n.parent != found {
		next := n.parent
		n.parent, n = found, next
	}
	return found
}

// roots builds and sorts the threads (steps 2 to 4). The only dummies that remain are roots with several children.
func (t *threader) roots() (roots []*threadNode) {
	sortByDate(t.messages)
	for _, n := range t.messages {
		if parent := n.prunedParent(); parent == nil {
			roots = append(roots, n)
		} else if parent.children = append(parent.children, n); parent.isDummy() && len(parent.children) == 1 {
			roots = append(roots, parent)
		}
	}
	for i, n := range roots {
		if len(n.children) == 1 {
			roots[i] = n.first()
		}
	}
	return roots
}

// groupBySubject makes each message a child of the first one with its subject.
func groupBySubject(messages []*threadNode) (roots []*threadNode) {
	bySubject := map[string]*threadNode{}
	for _, n := range messages {
		if root := bySubject[n.subject]; root != nil {
			root.children = append(root.children, n)
		} else {
			bySubject[n.subject], roots = n, append(roots, n)
		}
	}
	return roots
}

// mergeBySubject joins the threads whose roots have the same subject, and sorts them again (steps 5 and 6).
func mergeBySubject(roots []*threadNode) (merged []*threadNode) {
	bySubject := map[string]*threadNode{}
	for _, n := range roots {
		subject := n.first().subject
		if old := bySubject[subject]; old == nil || !old.isDummy() && (n.isDummy() || old.isReply && !n.isReply) {
			bySubject[subject] = n
		}
	}
	for _, n := range roots {
		switch target := bySubject[n.first().subject]; {
		case target == n || n.first().subject == "":
			merged = append(merged, n)
		case n.isDummy():
			target.children = append(target.children, n.children...)
		case target.isDummy() || n.isReply && !target.isReply:
			target.children = append(target.children, n)
		default:
			sibling := *target
			sortByDate(sibling.children)
			*target = threadNode{children: []*threadNode{&sibling, n}}
		}
	}
	for _, n := range merged {
		sortByDate(n.children)
	}
	sortByDate(merged)
	return merged
}

// sortByLatest orders threads by their most recent message. It overwrites the date of each thread's first message.
func sortByLatest(roots []*threadNode) {
	for _, root := range roots {
		first := root.first()
		for queue := slices.Clone(root.children); len(queue) > 0; queue = append(queue[1:], queue[0].children...) {
			first.date = max(first.date, queue[0].date)
		}
	}
	sortByDate(roots)
}

func (t *threader) encode(out *encoder, _ *command, _ *imap.SearchOptions) {
	roots := t.roots()
	switch t.algorithm {
	case threadOrderedSubject:
		roots = groupBySubject(roots)
	case threadReferences:
		roots = mergeBySubject(roots)
	case threadRefs:
		sortByLatest(roots)
	}
	if out.raw("* THREAD"); len(roots) > 0 {
		out.raw(" ").threads(roots)
	}
}

// threads appends a thread-list for each node (RFC 5256 section 4).
func (e *encoder) threads(nodes []*threadNode) {
	for _, n := range nodes {
		for e.raw("("); len(n.children) == 1; n = n.children[0] {
			e.printf("%d ", n.number)
		}
		if !n.isDummy() {
			if e.printf("%d", n.number); len(n.children) > 0 {
				e.raw(" ")
			}
		}
		e.threads(n.children)
		e.raw(")")
	}
}
