package unknown // want unknown is not in a folder that topFolders lists
