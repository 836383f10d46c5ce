package imap

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"

	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// maxPatternBytes limits the combined length of the patterns in one LIST command.
const maxPatternBytes = 1 << 10

func (backend) Namespace() (*imap.NamespaceData, error) {
	return &imap.NamespaceData{Personal: []imap.NamespaceDescriptor{{Delim: folders.Separator}}}, nil
}

func (s *session) manageFolder(c folders.Manage) error {
	return s.toIMAPError(s.mailbox.ManageFolder(s.ctx, c))
}

func (s backend) Create(name string, o *imap.CreateOptions) error {
	c := folders.Manage{Op: folders.Create, Name: name}
	for _, attr := range o.SpecialUse {
		use := folders.SpecialUse(strings.TrimPrefix(string(attr), `\`))
		if c.SpecialUse != "" || !slices.Contains([]folders.SpecialUse{folders.Archive, folders.Drafts, folders.Junk, folders.Sent, folders.Trash}, use) {
			return no("USEATTR", `special use must be one of \Archive, \Drafts, \Junk, \Sent or \Trash`)
		}
		c.SpecialUse = use
	}
	return s.manageFolder(c)
}

func (s backend) Delete(name string) error { return s.toIMAPError(s.mailbox.RemoveFolder(s.ctx, name)) }

func (s backend) Subscribe(name string) error {
	return s.manageFolder(folders.Manage{Op: folders.Subscribe, Name: name})
}

func (s backend) Unsubscribe(name string) error {
	return s.manageFolder(folders.Manage{Op: folders.Unsubscribe, Name: name})
}

// Rename implements RENAME. Renaming INBOX moves its messages to a new folder (RFC 3501 section 6.3.5).
func (s backend) Rename(name, to string, _ *imap.RenameOptions) error {
	if folders.NormalizeName(name) != folders.InboxName {
		return s.manageFolder(folders.Manage{Op: folders.Rename, Name: name, NewName: to})
	}
	if err := s.manageFolder(folders.Manage{Op: folders.Create, Name: to}); err != nil {
		return err
	}
	created, err := s.mailbox.FolderByName(to)
	if err != nil {
		return s.toIMAPError(err)
	}
	inbox, err := s.mailbox.Folder(folders.Inbox)
	if err != nil {
		return s.toIMAPError(err)
	}
	uids, err := s.mailbox.UIDs(&inbox)
	if err == nil {
		_, err = s.mailbox.Move(s.ctx, inbox.Ref(), uids, created.Ref())
	}
	return s.toIMAPError(err)
}

func (s backend) Status(name string, o *imap.StatusOptions) (*imap.StatusData, error) {
	if err := checkStatusOptions(o); err != nil {
		return nil, err
	}
	f, err := s.mailbox.FolderByName(name)
	if err != nil {
		return nil, s.toIMAPError(err)
	}
	data := s.status(&f)
	data.Mailbox = name // the client matches the response by its own spelling of the name
	return data, nil
}

// checkStatusOptions rejects STATUS items that the folder record does not track.
func checkStatusOptions(o *imap.StatusOptions) error {
	if o != nil && (o.Size || o.NumDeleted || o.DeletedStorage) {
		return bad("STATUS SIZE and DELETED are not supported")
	}
	return nil
}

func (s *session) status(f *folders.Folder) *imap.StatusData {
	return &imap.StatusData{Mailbox: f.Name, UIDNext: imap.UID(f.UIDNext), UIDValidity: f.UIDValidity, NumMessages: new(uint32(f.Messages)),
		NumUnseen: new(uint32(f.Unseen)), NumRecent: new(uint32(0)), AppendLimit: new(uint32(s.conn.Service().MaxMessageBytes()))}
}

// listNode describes a name that LIST or LSUB may return.
type listNode struct {
	folder             *folders.Folder // nil if the name is only an implicit parent or a subscription
	subscribed         bool
	hasChildren        bool // a descendant folder exists
	hasSubscribedChild bool // a descendant is subscribed
	hasUnmatchedChild  bool // a subscribed descendant does not match the patterns
}

// buildTree returns a node for every folder, every subscription and all their ancestors, keyed by name.
func buildTree(list []folders.Folder, subscribed []string, matches func(string) bool) map[string]listNode {
	nodes := map[string]listNode{}
	eachAncestor := func(name string, update func(*listNode)) {
		for i := range len(name) {
			if name[i] == folders.Separator {
				n := nodes[name[:i]]
				update(&n)
				nodes[name[:i]] = n
			}
		}
	}
	for i, f := range list {
		n := nodes[f.Name]
		n.folder = &list[i]
		nodes[f.Name] = n
		eachAncestor(f.Name, func(n *listNode) { n.hasChildren = true })
	}
	for _, name := range subscribed {
		n, unmatched := nodes[name], !matches(name)
		n.subscribed = true
		nodes[name] = n
		eachAncestor(name, func(n *listNode) { n.hasSubscribedChild, n.hasUnmatchedChild = true, n.hasUnmatchedChild || unmatched })
	}
	return nodes
}

// List implements LSUB, and LIST with the options of RFC 5258, RFC 5819 and RFC 6154.
func (s backend) List(w *imapserver.ListWriter, reference string, patterns []string, o *imap.ListOptions) error {
	if err := checkStatusOptions(o.ReturnStatus); err != nil {
		return err
	}
	if len(patterns) == 0 { // a request for the hierarchy delimiter
		return s.toIMAPError(w.WriteList(&imap.ListData{Attrs: []imap.MailboxAttr{imap.MailboxAttrNoSelect}, Delim: folders.Separator}))
	}
	matches, err := compilePatterns(reference, patterns)
	if err != nil {
		return s.toIMAPError(err)
	}
	folders, err := s.mailbox.Folders()
	if err != nil {
		return s.toIMAPError(err)
	}
	subscribed, err := s.mailbox.Subscriptions()
	if err != nil {
		return s.toIMAPError(err)
	}
	nodes := buildTree(folders, subscribed, matches)
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		if n := nodes[name]; n.isSelected(o) && matches(name) {
			if err := w.WriteList(s.listData(name, n, o)); err != nil {
				return s.toIMAPError(err)
			}
		}
	}
	return nil
}

func (n listNode) isSelected(o *imap.ListOptions) bool {
	switch {
	case o.SelectSpecialUse && (n.folder == nil || n.folder.SpecialUse == ""):
		return false
	case o.SelectSubscribed:
		return n.subscribed || o.SelectRecursiveMatch && n.hasUnmatchedChild
	}
	return n.folder != nil || n.hasChildren
}

func (s *session) listData(name string, n listNode, o *imap.ListOptions) *imap.ListData {
	data := &imap.ListData{Mailbox: name, Delim: folders.Separator}
	add := func(cond bool, attr imap.MailboxAttr) {
		if cond {
			data.Attrs = append(data.Attrs, attr)
		}
	}
	if s.cmd.verb == "LSUB" {
		add(!n.subscribed || n.folder == nil && n.hasChildren, imap.MailboxAttrNoSelect)
	} else {
		add(n.folder == nil && !o.SelectSubscribed, imap.MailboxAttrNoSelect)
		add(n.folder == nil && o.SelectSubscribed, imap.MailboxAttrNonExistent)
		add(n.subscribed && (o.SelectSubscribed || o.ReturnSubscribed), imap.MailboxAttrSubscribed)
		add(n.hasChildren, imap.MailboxAttrHasChildren)
		add(!n.hasChildren, imap.MailboxAttrHasNoChildren)
		if o.SelectRecursiveMatch && n.hasSubscribedChild {
			data.ChildInfo = &imap.ListDataChildInfo{Subscribed: true}
		}
	}
	if n.folder != nil {
		add(n.folder.SpecialUse != "", imap.MailboxAttr(`\`+n.folder.SpecialUse))
		data.Status = s.status(n.folder)
	}
	return data
}

// compilePatterns returns a function that matches folder names against LIST patterns. go-imap's matcher takes
// exponential time on patterns such as "*a*a*a*a*a*a*a*a*b".
func compilePatterns(reference string, patterns []string) (func(name string) bool, error) {
	var exprs []string
	size := 0
	for _, p := range patterns {
		if size += len(reference) + len(p); size > maxPatternBytes {
			return nil, no(imap.ResponseCodeLimit, "LIST patterns exceed %d bytes", maxPatternBytes)
		}
		top, rest, nested := strings.Cut(reference+p, string(folders.Separator))
		if p = folders.NormalizeName(top); nested {
			p += string(folders.Separator) + rest
		}
		exprs = append(exprs, strings.NewReplacer(`\*`, ".*", "%", "[^/]*").Replace(regexp.QuoteMeta(p)))
	}
	expr := "^(?:" + strings.Join(exprs, "|") + ")$"
	exact, err := regexp.Compile(expr)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, "invalid folder name")
	}
	inbox, err := regexp.MatchString("(?i)"+expr, folders.InboxName)
	return func(name string) bool { return name == folders.InboxName && inbox || exact.MatchString(name) }, err
}
