# The functions that .ci/rename, .ci/release, .ci/archives and .ci/apidiff share. Source this file.

fail() {
	echo "$*" >&2
	exit 1
}

# Prints the path of the module in the working directory.
module_path() { sed -n 's/^module //p' go.mod; }

require_version() {
	local number='(0|[1-9][0-9]*)'
	local part="($number|[0-9]*[A-Za-z-][0-9A-Za-z-]*)"
	local pattern="^v$number\\.$number\\.$number(-$part(\\.$part)*)?\$"
	[[ $1 =~ $pattern ]] || fail "malformed version \"$1\": want one such as v0.2.0 or v0.2.0-rc.1"
}

require_clean_tree() {
	local changes
	changes="$(git status --porcelain --untracked-files=normal)"
	[ -z "$changes" ] || fail "the tree has uncommitted changes; commit or remove them first:"$'\n'"$changes"
}

# Replaces module path $1 with $2 in the files under the working directory, unless it only starts a longer name.
replace_path() {
	grep -rIlF --null --exclude=.git -- "$1" . |
		OLD=$1 NEW=$2 xargs -0 perl -pi -e 's/\Q$ENV{OLD}\E(?![\w~-]|\.\w)/$ENV{NEW}/g'
}

# Runs the Perl code $1 on the whole text of each page of the manual, and of the changelog.
edit_manual() { perl -0777 -pi -e "$1" README.md CHANGELOG.md docs/*.md; }

# Moves the manual past event $1, which is "renamed" or "released". It deletes each line
# that ends in <!-- until EVENT -->, and shows the text of each <!-- once EVENT: text -->.
advance_manual() {
	EVENT=$1 edit_manual '
		s/\n\n.*<!-- until $ENV{EVENT} -->\n(?=\n)/\n/g; # a whole paragraph
		s/^.*<!-- until $ENV{EVENT} -->\n//mg;
		s/<!-- once $ENV{EVENT}: (.*?) -->/$1/g;
	'
}

# Runs a command that commits, in a temporary checkout, and then moves the branch to its commit.
# So a failure or an interrupt changes nothing, and the command sees no ignored file.
in_temporary_checkout() {
	checkout="$(mktemp -d)"
	git worktree add --quiet --detach "$checkout"
	trap 'git worktree remove --force "$checkout"' EXIT
	(
		cd "$checkout"
		"$@"
	)
	git merge --quiet --ff-only "$(git -C "$checkout" rev-parse HEAD)"
}
