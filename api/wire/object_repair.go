package wire

// VerifyObjects is the request to check the objects in the object store.
type VerifyObjects struct {
	Quick bool `json:"quick,omitempty" doc:"only list the objects, and read those that are missing, have the wrong size or are marked as damaged"`
}

// RestoreObjects is the request to restore the mail in missing or corrupt objects from backups.
type RestoreObjects struct {
	BackupSource
	Backup string `json:"backup,omitempty" maxLength:"64" doc:"backup ID; by default all backups are searched, newest first"`
	All    bool   `json:"all,omitempty" doc:"treat every object as missing; refused while the store is readable"`
}

// RepairObjects is the request to verify the object store, restore its mail from backups and make it usable again.
type RepairObjects struct {
	BackupSource
	Quick      bool `json:"quick,omitempty" doc:"only list the objects, and read those that are missing, have the wrong size or are marked as damaged"`
	NewStore   bool `json:"new_store,omitempty" doc:"the settings name an empty location that replaces a lost store"`
	RemoveLost bool `json:"remove_lost,omitempty" doc:"move the messages that no backup has to the trash"`
}

// ObjectsVerified is the result of checking the object store.
type ObjectsVerified struct {
	OK        bool  `json:"ok"`
	Objects   int64 `json:"objects" doc:"objects that hold mail"`
	Bytes     int64 `json:"bytes" doc:"stored size of that mail"`
	ReadBytes int64 `json:"read_bytes" doc:"the part of bytes that was read"`
	Cleared   int   `json:"cleared,omitempty" doc:"objects that were marked as damaged, and are readable again"`

	Damaged      []DamagedObject `json:"damaged,omitempty"`
	MoreDamaged  int             `json:"more_damaged,omitempty" doc:"number of damaged objects that are not listed"`
	Messages     int             `json:"messages" doc:"number of affected messages, including those that are not listed"`
	MoreMessages int             `json:"more_messages,omitempty" doc:"about how many are not listed"`
}

// DamagedObject is a missing or corrupt object in the object store.
type DamagedObject struct {
	Object   string               `json:"object" doc:"its name below the prefix"`
	Reason   string               `json:"reason"`
	Chunks   int                  `json:"chunks" doc:"unreadable chunks of message data"`
	Messages []UnavailableMessage `json:"messages,omitempty" doc:"the affected messages; MailMirror copies are not listed"`
	Cause    string               `json:"cause,omitempty" doc:"missing or corrupt"`
}

// ObjectsRestored is the result of restoring the mail in damaged objects.
type ObjectsRestored struct {
	Complete bool     `json:"complete" doc:"no known damage remains"`
	Objects  int      `json:"objects" doc:"damaged objects whose mail is now all readable"`
	Chunks   int64    `json:"chunks" doc:"chunks of message data that were restored"`
	Bytes    int64    `json:"bytes" doc:"their size"`
	Backups  []string `json:"backups,omitempty" doc:"the backups that supplied them"`
	Removed  int      `json:"removed,omitempty" doc:"lost messages that were moved to the trash; remaining still lists them"`
	Warnings []string `json:"warnings,omitempty"`

	Remaining ObjectsVerified `json:"remaining" doc:"the damage that no backup could repair"`
}
