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

// maxPatterns is of how many bytes the patterns of a LIST may be together.
const maxPatterns = 1 << 10

func (backend) Namespace() (*imap.NamespaceData, error) {
	return &imap.NamespaceData{Personal: []imap.NamespaceDescriptor{{Delim: folders.Separator}}}, nil
}

func (s *session) arrange(c folders.Manage) error { return s.refusal(s.box.Arrange(s.ctx, c)) }

func (s backend) Create(name string, o *imap.CreateOptions) error {
	c := folders.Manage{Op: folders.Create, Name: name}
	for _, attr := range o.SpecialUse {
		use := folders.SpecialUse(strings.TrimPrefix(string(attr), `\`))
		if c.SpecialUse != "" || !slices.Contains([]folders.SpecialUse{folders.Archive, folders.Drafts, folders.Junk, folders.Sent, folders.Trash}, use) {
			return no("USEATTR", `special use must be one of \Archive, \Drafts, \Junk, \Sent or \Trash`)
		}
		c.SpecialUse = use
	}
	return s.arrange(c)
}

func (s backend) Delete(name string) error { return s.refusal(s.box.Remove(s.ctx, name)) }

func (s backend) Subscribe(name string) error {
	return s.arrange(folders.Manage{Op: folders.Subscribe, Name: name})
}

func (s backend) Unsubscribe(name string) error {
	return s.arrange(folders.Manage{Op: folders.Unsubscribe, Name: name})
}

// Rename of INBOX moves its mail to a new folder (RFC 3501 section 6.3.5).
func (s backend) Rename(name, to string, _ *imap.RenameOptions) error {
	if folders.NormalizeName(name) != folders.InboxName {
		return s.arrange(folders.Manage{Op: folders.Rename, Name: name, NewName: to})
	}
	if err := s.arrange(folders.Manage{Op: folders.Create, Name: to}); err != nil {
		return err
	}
	made, err := s.box.Named(to)
	if err != nil {
		return s.refusal(err)
	}
	uids, err := s.box.UIDs(&folders.Folder{ID: folders.Inbox, UIDNext: folders.MaxUID})
	if err == nil {
		_, err = s.box.Move(s.ctx, folders.Inbox, uids, made.ID)
	}
	return s.refusal(err)
}

func (s backend) Status(name string, o *imap.StatusOptions) (*imap.StatusData, error) {
	if err := offered(o); err != nil {
		return nil, err
	}
	f, err := s.box.Named(name)
	if err != nil {
		return nil, s.refusal(err)
	}
	data := s.status(&f)
	data.Mailbox = name // he finds the answer by his own spelling
	return data, nil
}

// offered refuses what the row of a folder does not know.
func offered(o *imap.StatusOptions) error {
	if o != nil && (o.Size || o.NumDeleted || o.DeletedStorage) {
		return bad("STATUS SIZE and DELETED are not supported")
	}
	return nil
}

func (s *session) status(f *folders.Folder) *imap.StatusData {
	return &imap.StatusData{Mailbox: f.Name, UIDNext: imap.UID(f.UIDNext), UIDValidity: f.UIDValidity, NumMessages: new(uint32(f.Messages)),
		NumUnseen: new(uint32(f.Unseen)), NumRecent: new(uint32(0)), AppendLimit: new(uint32(s.conn.Desk().Largest()))}
}

// node is a name that a list may show.
type node struct {
	folder     *folders.Folder // nil: it is only above others, or only subscribed to
	subscribed bool
	children   bool // there is a folder below it
	wanted     bool // a name below it is subscribed to
	hidden     bool // one of these does not match the patterns
}

// tree has the names of folders and subscriptions, and those above them.
func tree(list []folders.Folder, subscribed []string, matches func(string) bool) map[string]node {
	all := map[string]node{}
	above := func(name string, note func(*node)) {
		for i := range len(name) {
			if name[i] == folders.Separator {
				n := all[name[:i]]
				note(&n)
				all[name[:i]] = n
			}
		}
	}
	for i, f := range list {
		n := all[f.Name]
		n.folder = &list[i]
		all[f.Name] = n
		above(f.Name, func(n *node) { n.children = true })
	}
	for _, name := range subscribed {
		n, hidden := all[name], !matches(name)
		n.subscribed = true
		all[name] = n
		above(name, func(n *node) { n.wanted, n.hidden = true, n.hidden || hidden })
	}
	return all
}

// List is LIST with the options of RFC 5258, 5819 and 6154, and LSUB.
func (s backend) List(w *imapserver.ListWriter, reference string, patterns []string, o *imap.ListOptions) error {
	if err := offered(o.ReturnStatus); err != nil {
		return err
	}
	if len(patterns) == 0 { // he asks for the separator
		return s.refusal(w.WriteList(&imap.ListData{Attrs: []imap.MailboxAttr{imap.MailboxAttrNoSelect}, Delim: folders.Separator}))
	}
	matches, err := matcher(reference, patterns)
	if err != nil {
		return s.refusal(err)
	}
	folders, err := s.box.Folders()
	if err != nil {
		return s.refusal(err)
	}
	subscribed, err := s.box.Subscribed()
	if err != nil {
		return s.refusal(err)
	}
	all := tree(folders, subscribed, matches)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if n := all[name]; n.selected(o) && matches(name) {
			if err := w.WriteList(s.listed(name, n, o)); err != nil {
				return s.refusal(err)
			}
		}
	}
	return nil
}

func (n node) selected(o *imap.ListOptions) bool {
	switch {
	case o.SelectSpecialUse && (n.folder == nil || n.folder.SpecialUse == ""):
		return false
	case o.SelectSubscribed:
		return n.subscribed || o.SelectRecursiveMatch && n.hidden
	}
	return n.folder != nil || n.children
}

func (s *session) listed(name string, n node, o *imap.ListOptions) *imap.ListData {
	data := &imap.ListData{Mailbox: name, Delim: folders.Separator}
	add := func(when bool, attr imap.MailboxAttr) {
		if when {
			data.Attrs = append(data.Attrs, attr)
		}
	}
	if s.now.verb == "LSUB" {
		add(!n.subscribed || n.folder == nil && n.children, imap.MailboxAttrNoSelect)
	} else {
		add(n.folder == nil && !o.SelectSubscribed, imap.MailboxAttrNoSelect)
		add(n.folder == nil && o.SelectSubscribed, imap.MailboxAttrNonExistent)
		add(n.subscribed && (o.SelectSubscribed || o.ReturnSubscribed), imap.MailboxAttrSubscribed)
		add(n.children, imap.MailboxAttrHasChildren)
		add(!n.children, imap.MailboxAttrHasNoChildren)
		if o.SelectRecursiveMatch && n.wanted {
			data.ChildInfo = &imap.ListDataChildInfo{Subscribed: true}
		}
	}
	if n.folder != nil {
		add(n.folder.SpecialUse != "", imap.MailboxAttr(`\`+n.folder.SpecialUse))
		data.Status = s.status(n.folder)
	}
	return data
}

// matcher knows the names that patterns stand for. That of the library takes years for "*a*a*a*a*a*a*a*a*b".
func matcher(reference string, patterns []string) (func(name string) bool, error) {
	var each []string
	size := 0
	for _, p := range patterns {
		if size += len(reference) + len(p); size > maxPatterns {
			return nil, no(imap.ResponseCodeLimit, "LIST patterns exceed %d bytes", maxPatterns)
		}
		top, below, deeper := strings.Cut(reference+p, string(folders.Separator))
		if p = folders.NormalizeName(top); deeper {
			p += string(folders.Separator) + below
		}
		each = append(each, strings.NewReplacer(`\*`, ".*", "%", "[^/]*").Replace(regexp.QuoteMeta(p)))
	}
	all := "^(?:" + strings.Join(each, "|") + ")$"
	exact, err := regexp.Compile(all)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, "invalid folder name")
	}
	inbox, err := regexp.MatchString("(?i)"+all, folders.InboxName)
	return func(name string) bool { return name == folders.InboxName && inbox || exact.MatchString(name) }, err
}
