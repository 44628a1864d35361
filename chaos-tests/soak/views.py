"""What the API and the commands show is true: cursors miss nothing, and tables stay readable."""

from cluster import run_cases
from views_cursors import sweep_cursors
from views_tables import sweep_tables

if __name__ == "__main__":
    run_cases({"cursors": sweep_cursors, "tables": sweep_tables})
