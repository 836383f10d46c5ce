package partial

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// job is one run of a restore.
type job struct {
	Request
	cluster Cluster
	source  *repository.Reader
	budget  memoryBudget

	checkSpace func() error // see Restorer.CheckSpace

	backup     *extract
	backupTime mail.Time // the cluster time of the last change that the backup contains
	token      machine.RestoreToken
	live       *inventory
	result     Result
	outbound   int // restored outbound messages

	ownerCustomer mail.Time // see machine.StartRestore; 0 until it has been read
}

// Restore adds the selected mail that an account lacks, and recreates the account if it was removed. With an error,
// the result reports what has been done, and the same request continues the restore.
//
// The error has kind mail.Conflict if the login belongs to another customer, or another node has started a
// restore of the account.
func (r *Restorer) Restore(ctx context.Context, b *repository.Reader, req Request) (Result, error) {
	switch {
	case req.Folder != "" && len(req.Messages) > 0:
		return Result{}, mail.Failf(mail.Invalid, "select either a folder or messages, not both")
	case len(req.Messages) > MaxSelected:
		return Result{}, mail.Failf(mail.Invalid, "%d messages are selected (limit %d); select their folder instead", len(req.Messages), MaxSelected)
	}
	if err := r.restoring.acquire(ctx); err != nil {
		return Result{}, err
	}
	defer r.restoring.release()
	if req.Progress == nil {
		req.Progress = func(Progress) {}
	}
	j := &job{Request: req, cluster: r.cluster, source: b, budget: memoryBudget(r.memoryLimit), checkSpace: r.CheckSpace}
	err := j.prepare(ctx)
	if err == nil {
		err = j.run(ctx)
	}
	if j.result.Mailboxes > 0 {
		j.noteForwards(j.Login)
	}
	if err == nil && j.backup.isWholeAccount() {
		err = j.restoreMailboxes(ctx, memoryBudget(r.memoryLimit))
	}
	return j.result, err
}

// prepare waits until the state is current, and reads the account from the backup.
func (j *job) prepare(ctx context.Context) (err error) {
	if err := j.cluster.Barrier(ctx); err != nil {
		return err
	}
	if j.Login, err = resolveLogin(ctx, j.source, j.Login); err != nil {
		return err
	}
	if err = j.read(ctx); err == nil && j.DryRun {
		j.cluster, err = newDryRun(j.cluster)
	}
	return err
}

// read reads the records of j.Login from the backup.
func (j *job) read(ctx context.Context) (err error) {
	j.Progress(Progress{Phase: "reading"})
	if j.backup, err = readExtract(ctx, j.source, selection{j.Login, j.Folder, j.Messages}, true, &j.budget); err != nil {
		return err
	}
	state, err := machine.Load(j.backup.records)
	if err == nil {
		j.backupTime = state.Now()
	}
	return err
}

// run restores what read has selected.
func (j *job) run(ctx context.Context) error {
	if err := j.start(ctx); err != nil {
		return err
	}
	if err := j.readLive(); err != nil {
		return err
	}
	c := comparison{backup: j.backup.copies, live: j.live.copies, stored: j.cluster.Spool(), folderName: j.folderName, progress: j.Progress}
	if err := c.run(ctx, j.source); err != nil {
		return err
	}
	if c.inDamagedObjects > 0 {
		j.result.notef(`%d of the messages that are present are in damaged objects; repair them with "bsmtpd objects repair"`, c.inDamagedObjects)
	}
	missing := j.countPresent()
	placements, err := j.restoreFolders(ctx, missing)
	if err != nil {
		return err
	}
	defer j.noteNextSteps()
	return (&uploader{job: j, bodies: c.bodies, folders: placements}).run(ctx, missing)
}

// start obtains the token, and restores the settings of a removed account.
func (j *job) start(ctx context.Context) error {
	state, err := directory.Reader{R: j.backup.records}.RestoreState(j.backup.account)
	if err != nil {
		return err
	}
	c := machine.StartRestore{Login: j.Login, Customer: state.Customer, Backup: j.backup.backup, Scope: j.scope(), By: j.By, Cluster: j.cluster.Identity().Cluster}
	current, err := j.cluster.Directory().Account(j.Login)
	if err != nil {
		return err
	}
	settings := &settingsReader{job: j}
	if current == nil && j.backup.isWholeAccount() {
		if c.Account, err = settings.account(); err != nil {
			return err
		}
		if c.OwnerCustomer, err = j.readOwnerCustomer(ctx); err != nil {
			return err
		}
	}
	started, err := command.Propose(ctx, j.cluster, c)
	if err != nil {
		return err
	}
	j.token, j.result.AccountCreated = started.Token, started.Created && !j.backup.account.IsMailbox()
	if started.Created || started.Recovered {
		settings.report(started.Omitted)
		if !j.result.AccountCreated {
			j.result.Mailboxes++
		}
	}
	switch {
	case !j.backup.isWholeAccount():
		return nil
	case started.Incomplete:
		return settings.restoreRest(ctx)
	}
	return j.noteLostDomains()
}

// scope describes the selection for the audit log.
func (j *job) scope() string {
	ids := make([]string, len(j.Messages))
	for i, id := range j.Messages {
		ids[i] = id.String()
	}
	return j.Folder + strings.Join(ids, " ")
}

// noteLostDomains reports the domains that an existing account has had in the backup, and has no longer.
func (j *job) noteLostDomains() error {
	domains, err := directory.Reader{R: j.backup.records}.DomainsOf(j.Login)
	for _, d := range domains {
		if mail.KindOf(j.cluster.Directory().CheckOwner(j.Login, d.Name)) == mail.NotFound {
			j.result.notef("Not restored: domain %s: the settings of an existing account are not changed.", d.Name)
		}
	}
	return err
}

// readLive reads the folders and mail that the account has now.
func (j *job) readLive() error {
	account, err := j.cluster.Directory().Account(j.Login)
	if err == nil && account == nil {
		err = mail.Failf(mail.Conflict, "account %s was removed during the restore", j.Login)
	}
	if err == nil {
		j.live, err = newInventory(j.cluster.Spool().R, account, &j.budget)
	}
	if err != nil {
		return err
	}
	return j.live.addStoredMail()
}

// folderName returns the present name of a folder in the backup. It differs if the customer has renamed the folder.
func (j *job) folderName(f *folders.Folder) string {
	if now := j.live.byID[f.ID]; now != nil && now.UIDValidity == f.UIDValidity && j.live.account.Created == j.backup.account.Created {
		return now.Name
	}
	return f.Name
}

// countPresent counts the selected messages that need no restore. It returns the missing copies of the others,
// grouped by message, and in the order that they had in their folders.
func (j *job) countPresent() (missing [][]*mailCopy) {
	for _, copies := range j.backup.selectedMessages() {
		if absent := filter(copies, func(c *mailCopy) bool { return c.match == nil }); len(absent) > 0 {
			missing = append(missing, absent)
			continue
		}
		j.result.Present.add(copies[0].msg.Size)
		if slices.ContainsFunc(copies, func(c *mailCopy) bool { return c.match.folder.Name != j.folderName(c.folder) }) {
			j.result.Moved++
		}
	}
	for _, it := range j.backup.undecodable {
		if j.backup.selectedFolders[j.backup.defaultFolder(it.Queue)] {
			j.result.skip(&j.result.Damaged, Skipped{ID: it.ID, Queue: it.Queue, Reason: "its record was already damaged when the backup was made"})
		}
	}
	slices.SortStableFunc(missing, func(a, b []*mailCopy) int {
		return cmp.Or(cmp.Compare(a[0].folder.ID-1, b[0].folder.ID-1), cmp.Compare(a[0].entry.UID, b[0].entry.UID)) // ID 0 wraps around, and sorts last
	})
	return missing
}

// restoreFolders creates the selected folders and those of the missing copies. It returns the present folder for each
// of them, except for those that could not be created.
func (j *job) restoreFolders(ctx context.Context, missing [][]*mailCopy) (map[*folders.Folder]folders.Folder, error) {
	needed := map[*folders.Folder]bool{}
	for _, c := range slices.Concat(missing...) {
		needed[c.folder] = true
	}
	wanted := slices.DeleteFunc(slices.Clone(j.backup.folders), func(f *folders.Folder) bool {
		return f.ID <= folders.Waiting || !needed[f] && !j.backup.selectedFolders[f]
	})
	if len(wanted) == 0 {
		return nil, nil
	}
	for batch := range slices.Chunk(wanted, folders.MaxRestoredFolders) {
		c := machine.RestoreFolders{Token: j.token}
		for _, f := range batch {
			c.Folders = append(c.Folders, folders.RestoredFolder{Name: j.folderName(f), SpecialUse: f.SpecialUse, Subscribed: slices.Contains(j.backup.subscribed, f.Name)})
		}
		created, err := command.Propose(ctx, j.cluster, c)
		if j.result.Folders += created; err != nil {
			return nil, err
		}
	}
	all, err := folders.Reader{R: j.cluster.Spool().R}.Folders(j.Login)
	present := map[*folders.Folder]folders.Folder{}
	for _, f := range wanted {
		name := j.folderName(f)
		if i := slices.IndexFunc(all, func(now folders.Folder) bool { return now.Name == name }); i >= 0 {
			present[f] = all[i]
		} else {
			j.result.notef("Folder %q could not be created, because an account is limited to %d folders. Its mail goes to %s.", name, folders.MaxFolders, folders.InboxName)
		}
	}
	return present, err
}

func (j *job) noteNextSteps() {
	r, tense := &j.result, "is"
	if j.DryRun {
		tense = "would be"
	}
	if r.Held.Messages > 0 {
		r.notef(`Restored queue mail %[1]s on hold, because it may have been delivered since the backup. `+
			`If you use a virus scanner, run "bsmtpd queue rescan --account %[2]s" first. `+
			`Review the mail with "bsmtpd queue list --account %[2]s --state hold", and then release or remove it.`, tense, j.Login)
	}
	if j.outbound > 0 {
		r.notef(`The held mail includes outbound mail (%s), which "bsmtpd queue list --state hold" shows.`, plural(j.outbound))
	}
	if r.OverQuota.Messages > 0 {
		set := "account set " + string(j.Login)
		if j.live.account.IsMailbox() {
			set = "mailbox set " + string(j.live.account.PrimaryAddress())
		}
		r.notef(`%s of mail (%s) does not fit in the quota and stays in the backup. Raise the quota with "bsmtpd %s --quota SIZE", and repeat the restore.`,
			mail.Size(r.OverQuota.Bytes), plural(r.OverQuota.Messages), set)
	}
	if r.Damaged.Messages > 0 {
		r.notef(`The backup is damaged for %s. Run "bsmtpd backup verify", and repeat the restore with another backup.`, plural(r.Damaged.Messages))
	}
}

func plural(messages int) string {
	if messages == 1 {
		return "1 message"
	}
	return fmt.Sprintf("%d messages", messages)
}
