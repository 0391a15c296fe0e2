"""A replica of release 0.3 starts its console's jobs by this name, also after an upgrade."""

from coord.driver.admin.console_job import main

if __name__ == "__main__":
    main()
