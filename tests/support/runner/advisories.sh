# Checks the dependencies in all languages against OSV, the database that includes GitHub's advisories.
# cargo-deny reads only RustSec, which lacks some of GitHub's advisories about crates.

MAVEN_TREE=org.apache.maven.plugins:maven-dependency-plugin:3.11.0:tree

# Prints all dependencies of a pom.xml in the form of Gradle's lock file. From the pom.xml itself, the
# scanner would silently leave out each dependency whose version comes from Spring Boot's list.
maven_lock_file() {
    mvn -B -q "-Dmaven.repo.local=$tools/maven" -f "$1" "$MAVEN_TREE" "-DoutputFile=$scratch/tree" >&2 || return
    # The first line names the project. The others are "+- GROUP:NAME:TYPE[:CLASSIFIER]:VERSION:SCOPE".
    awk -F: 'NR > 1 { sub(/.* /, "", $1); print $1 ":" $2 ":" $(NF - 1) "=" }' "$scratch/tree"
}

# Takes options of osv-scanner, which fails on a finding, and also if it cannot reach its database.
scan_lock_files() {
    local file files=()
    # A go.mod names the version in use of each module. A go.sum also names versions that are not used.
    while read -r file; do
        if [[ $file == *pom.xml ]]; then
            mkdir -p "$scratch/$(dirname "$file")"
            maven_lock_file "$file" >"$scratch/$file" || return
            file=gradle.lockfile:$scratch/$file
        fi
        files+=(--lockfile "$file")
    done < <(git ls-files '*Cargo.lock' '*package-lock.json' '*go.mod' '*requirements.txt' '*pom.xml')
    # The analysis of calls fails with a Go that is newer than the scanner's own.
    osv-scanner scan source --config .config/osv-scanner.toml --no-resolve --no-call-analysis go "${files[@]}" "$@"
}
